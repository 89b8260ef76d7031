import { useEffect, useState } from "react";
import { Outlet, ScrollRestoration, useLocation } from "react-router";

import { useLiveUpdates } from "../api/useLiveUpdates";
import { Banner } from "../ui/Banner";
import { Toasts } from "../ui/toast";
import { Palette } from "./Palette";
import { Sidebar } from "./Sidebar";
import { UnmetLoginRules } from "./UnmetLoginRules";
import "./shell.css";

/** The frame around the pages of a person who is logged in. */
export function Shell() {
  const isConnected = useLiveUpdates();
  const { pathname } = useLocation();
  const [isSearching, setSearching] = useState(false);

  useEffect(() => {
    function openOnShortcut(event: KeyboardEvent) {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      setSearching((isOpen) => !isOpen);
    }
    addEventListener("keydown", openOnShortcut);
    return () => removeEventListener("keydown", openOnShortcut);
  }, []);

  return (
    <div className="shell">
      <Sidebar onSearch={() => setSearching(true)} />
      <main id="content" className="page" data-path={pathname}>
        {!isConnected && (
          <Banner tone="warning" title="Reconnecting to the cluster">
            This page may be out of date.
          </Banner>
        )}
        <UnmetLoginRules />
        <Outlet />
      </main>
      {isSearching && <Palette onClose={() => setSearching(false)} />}
      <Toasts />
      <ScrollRestoration />
    </div>
  );
}
