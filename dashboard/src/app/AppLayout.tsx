import { usePrefetchInfiniteQuery, usePrefetchQuery } from "@tanstack/react-query";
import { RotateCw } from "lucide-react";
import { Link, NavLink, Outlet, useLocation, useParams } from "react-router";

import { queryClient } from "../api/cache";
import { apiQuery, ofApp, POLL, useApi } from "../api/client";
import { hasStatus } from "../api/error";
import { whyNot } from "../api/permissions";
import type { AppSummary } from "../api/types";
import { AppAddress } from "../apps/AppAddress";
import { describeHealth } from "../apps/health";
import { DeployAction } from "../builds/DeployAction";
import { historyQuery } from "../releases/history";
import { useScaling } from "../scaling/useScaling";
import { APP_SETTINGS, APP_TABS, appPath } from "../shell/places";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { PageHeading } from "../ui/Page";
import { Loaded } from "../ui/States";
import { currentReleaseQuery, redeploy } from "./deploy";
import { PendingChanges } from "./PendingChanges";
import { AppContext } from "./useApp";

/** The heading and the tabs around the pages of one app. */
export function AppLayout() {
  const { app: name = "" } = useParams();
  const summary = useApi(
    "get",
    "/apps/{app}/summary",
    { params: { path: { app: name } } },
    {
      ...POLL,
      // The list has the same data, so the page can appear at once.
      placeholderData: () =>
        queryClient
          .getQueryData<AppSummary[]>(apiQuery("get", "/app-summaries").queryKey)
          ?.find((app) => app.name === name),
    },
  );

  if (hasStatus(summary.error, 404)) {
    return (
      <PageHeading
        title="App not found"
        description="The app was renamed or deleted, or you have no role for it."
        actions={
          <Link className="button" to="/">
            Show all apps
          </Link>
        }
      />
    );
  }

  return (
    <Loaded query={summary}>
      {(app) => (
        <AppContext key={app.id} value={app}>
          <Header app={app} />
          <PendingChanges />
          <Outlet />
          {!summary.isPlaceholderData && <PrefetchTabs app={app} />}
        </AppContext>
      )}
    </Loaded>
  );
}

/** Loads the data of the other tabs, so that they open without waiting for the network. */
function PrefetchTabs({ app }: { app: AppSummary }) {
  usePrefetchInfiniteQuery(historyQuery(app));
  usePrefetchQuery(currentReleaseQuery(app));
  usePrefetchQuery(apiQuery("get", "/apps/{app}/attachments", ofApp(app)));
  return null;
}

function Header({ app }: { app: AppSummary }) {
  const { pathname } = useLocation();
  const page = [...APP_TABS, ...APP_SETTINGS].findLast(({ path }) => pathname.startsWith(appPath(app, path)));
  const routes = useApi("get", "/apps/{app}/routes", ofApp(app));
  const { tone, label } = describeHealth(app, useScaling(app).data?.asleep);

  return (
    <div className="stack">
      <PageHeading
        title={app.name}
        windowTitle={page && `${page.label} · ${app.name}`}
        badge={
          <>
            <span role="status" aria-label="Health">
              <Badge tone={tone}>{label}</Badge>
            </span>
            {routes.data?.some((route) => route.maintenance) && <Badge tone="warning">In maintenance</Badge>}
            {app.is_protected && <Badge>Protected</Badge>}
            {app.is_system && <Badge>System app</Badge>}
          </>
        }
        description={<AppAddress url={app.url} />}
        actions={
          <>
            <Action
              label="Restart"
              icon={RotateCw}
              disabledReason={whyNot(app, "deploy") ?? (app.health === "empty" ? "Deploy the app first." : undefined)}
              title={`Restart ${app.name}`}
              description="Each job stops after its replacement is up. A job with a volume stops first. Files outside of volumes are lost."
              submitLabel="Restart"
              command={() => flynnApp(app, "restart")}
              run={() => redeploy(app, "Restart")}
              success={`Restarted ${app.name}.`}
            />
            <DeployAction label="Deploy code" variant={pathname === appPath(app) ? "primary" : "secondary"} />
          </>
        }
      />
      <nav className="tabs" aria-label="App">
        {APP_TABS.map((tab) => (
          <NavLink key={tab.path} to={appPath(app, tab.path)} end={tab.path === ""}>
            {tab.label}
          </NavLink>
        ))}
      </nav>
    </div>
  );
}
