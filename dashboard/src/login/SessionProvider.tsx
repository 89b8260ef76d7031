import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { Navigate, Outlet, useLocation } from "react-router";

import { SessionContext, sessionQuery, useSession } from "../api/session";
import { Button } from "../ui/Button";
import { ErrorNotice } from "../ui/Notice";
import { LoadingPage, TaskPage } from "../ui/Page";

/** Shows its children once the session is known. A later failure to refresh the session keeps the page. */
export function SessionProvider({ children }: { children: ReactNode }) {
  const { data, error, refetch } = useQuery(sessionQuery);
  if (data) return <SessionContext value={data}>{children}</SessionContext>;
  if (!error) return <LoadingPage />;

  return (
    <TaskPage title="Cannot load the dashboard">
      <ErrorNotice error={error} />
      <Button onPress={() => void refetch()}>Try again</Button>
    </TaskPage>
  );
}

/** Sends visitors to the login page, which returns to the present address. */
export function RequireLogin() {
  const { user } = useSession();
  const { pathname, search } = useLocation();
  if (user) return <Outlet />;

  const next = pathname + search;
  return <Navigate replace to={next === "/" ? "/login" : `/login?next=${encodeURIComponent(next)}`} />;
}
