import { useMutation } from "@tanstack/react-query";
import { CircleUser, LogOut, Menu, Moon, Search, Sun, X } from "lucide-react";
import { useState } from "react";
import { Link, NavLink, useLocation } from "react-router";

import { auth } from "../api/auth";
import { useUser } from "../api/session";
import { Button } from "../ui/Button";
import { Brand } from "../ui/Page";
import { setTheme, useTheme } from "../ui/theme";
import { toast } from "../ui/toast";
import { PEOPLE_PLACES, PLATFORM_PLACES } from "./places";

const SHORTCUT = navigator.userAgent.includes("Mac") ? "⌘ K" : "Ctrl K";

/** The entries that stand for areas without an entry of their own. */
const PARENT_PLACES: Record<string, string> = {
  apps: "/",
  new: "/",
  "new-project": "/projects",
  templates: "/projects",
};

/** The main navigation. On a phone it is a bar with a menu. */
export function Sidebar({ onSearch }: { onSearch: () => void }) {
  const user = useUser();
  const otherTheme = useTheme() === "dark" ? "light" : "dark";

  // Every navigation has a new key, and so closes the menu.
  const { key } = useLocation();
  const [openedAt, setOpenedAt] = useState("");
  const isOpen = openedAt === key;

  const logOut = useMutation({
    mutationFn: auth.logOut,
    // Loading a new document drops everything that this person has fetched.
    onSuccess: () => location.replace("/login"),
    onError: (error) => toast(error.message, "error"),
  });

  return (
    <header className="sidebar" data-open={isOpen}>
      <a className="skip-link button" href="#content">
        Skip to the content
      </a>
      <Link className="home-link" to="/">
        <Brand />
      </Link>
      <button className="jump" aria-keyshortcuts="Control+K Meta+K" onClick={onSearch}>
        <Search /> Jump to… <kbd aria-hidden>{SHORTCUT}</kbd>
      </button>
      <div className="menu-toggle">
        <Button
          variant="quiet"
          icon={isOpen ? X : Menu}
          aria-label="Menu"
          aria-expanded={isOpen}
          onPress={() => setOpenedAt(isOpen ? "" : key)}
        />
      </div>
      <nav aria-label="Main">
        <Places places={PLATFORM_PLACES} />
        <Places places={PEOPLE_PLACES} />
        <div className="sidebar-account">
          <NavLink className="nav-link grow" to="/account">
            <CircleUser />
            <span className="visually-hidden">Account of </span>
            <span className="truncate">{user.name || user.email}</span>
          </NavLink>
          <Button
            variant="quiet"
            icon={otherTheme === "dark" ? Moon : Sun}
            aria-label={`Use the ${otherTheme} theme`}
            onPress={() => setTheme(otherTheme)}
          />
          <Button
            variant="quiet"
            icon={LogOut}
            aria-label="Log out"
            isPending={logOut.isPending}
            onPress={() => logOut.mutate()}
          />
        </div>
      </nav>
    </header>
  );
}

function Places({ places }: { places: typeof PLATFORM_PLACES }) {
  const area = useLocation().pathname.split("/")[1] ?? "";
  const current = PARENT_PLACES[area] ?? `/${area}`;

  return (
    <div className="nav-group">
      {places.map(({ path, label, icon: Icon }) => (
        <Link key={path} className="nav-link" to={path} aria-current={path === current ? "page" : undefined}>
          <Icon />
          {label}
        </Link>
      ))}
    </div>
  );
}
