import { useMutation } from "@tanstack/react-query";
import { NavLink, Outlet } from "react-router";

import { api } from "../api/client";
import { Button } from "../ui/Button";
import { ErrorNotice } from "../ui/Notice";
import { Brand } from "../ui/Page";

/** The navigation around the pages of a person who is logged in. */
export function Shell() {
  // Loading a new document drops everything that this person has fetched.
  const logOut = useMutation({ mutationFn: api.logOut, onSuccess: () => location.replace("/login") });

  return (
    <>
      <header className="top-bar">
        <div className="column row">
          <Brand />
          <nav aria-label="Main">
            <NavLink to="/">Home</NavLink>
            <NavLink to="/account">Account</NavLink>
          </nav>
          <Button variant="quiet" isPending={logOut.isPending} onPress={() => logOut.mutate()}>
            Log out
          </Button>
        </div>
      </header>
      <main className="column stack">
        <ErrorNotice error={logOut.error} />
        <Outlet />
      </main>
    </>
  );
}
