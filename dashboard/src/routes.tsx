import type { ComponentType } from "react";
import { Navigate, type RouteObject } from "react-router";

import { AppsPage } from "./apps/AppsPage";
import { RequireLogin } from "./login/SessionProvider";
import { ErrorPage } from "./shell/ErrorPage";
import { NotFoundPage } from "./shell/NotFoundPage";
import { Shell } from "./shell/Shell";
import { LoadingPage } from "./ui/Page";

const PREFETCH_DELAY_MS = 2000;

const loaders: (() => Promise<unknown>)[] = [];

/** A route whose code is not part of the first load. */
function page<Name extends string>(
  path: string,
  name: Name,
  load: () => Promise<Record<NoInfer<Name>, ComponentType>>,
  children?: RouteObject[],
): RouteObject {
  loaders.push(load);
  return { path, children, lazy: async () => ({ Component: (await load())[name] }) };
}

/** Fetches the code of all pages, one after the other, once the first page has had time to load. */
export function prefetchPages() {
  async function loadAll() {
    // The marks let a measurement tell these files from those of the first load.
    performance.mark("prefetch");
    for (const load of loaders) await load();
    performance.mark("prefetched");
  }
  // Opening the page reports a failure.
  setTimeout(() => void loadAll().catch(() => undefined), PREFETCH_DELAY_MS);
}

const appRoute = page("apps/:app", "AppLayout", () => import("./app/AppLayout"), [
  page("", "OverviewPage", () => import("./overview/OverviewPage")),
  page("releases", "ReleasesPage", () => import("./releases/ReleasesPage")),
  page("releases/:number", "ReleasePage", () => import("./releases/ReleasePage")),
  page("releases/builds/:build", "BuildPage", () => import("./builds/BuildPage")),
  // The commit statuses of previews link to this address.
  page("previews", "PreviewsPage", () => import("./previews/PreviewsPage")),
  page("metrics", "MetricsPage", () => import("./metrics/MetricsPage")),
  page("logs", "LogsPage", () => import("./logs/LogsPage")),
  page("terminal", "TerminalPage", () => import("./terminal/TerminalPage")),
  page("settings", "SettingsLayout", () => import("./settings/SettingsLayout"), [
    page("", "EnvironmentPage", () => import("./settings/environment/EnvironmentPage")),
    page("domains", "DomainsPage", () => import("./settings/DomainsPage")),
    page("databases", "DatabasesPage", () => import("./settings/DatabasesPage")),
    page("databases/:id", "DatabasePage", () => import("./settings/backups/DatabasePage")),
    page("volumes", "VolumesPage", () => import("./settings/VolumesPage")),
    page("volumes/:id", "VolumePage", () => import("./settings/backups/VolumePage")),
    page("backups", "BackupsPage", () => import("./settings/backups/BackupsPage")),
    page("schedules", "SchedulesPage", () => import("./settings/SchedulesPage")),
    page("repository", "RepositoryPage", () => import("./settings/RepositoryPage")),
    page("access", "AccessPage", () => import("./settings/AccessPage")),
    page("general", "GeneralPage", () => import("./settings/GeneralPage")),
  ]),
]);

const clusterRoute = page("cluster", "RequireAdministrator", () => import("./cluster/ClusterLayout"), [
  page("", "ClusterLayout", () => import("./cluster/ClusterLayout"), [
    page("", "HostsPage", () => import("./cluster/hosts/HostsPage")),
    page("databases", "DatabaseServersPage", () => import("./cluster/DatabaseServersPage")),
    page("backups", "ClusterBackupsPage", () => import("./cluster/ClusterBackupsPage")),
    page("domain", "DomainPage", () => import("./cluster/setup/DomainPage")),
    page("updates", "UpdatesPage", () => import("./cluster/UpdatesPage")),
    page("setup", "SetupPage", () => import("./cluster/setup/Checklist")),
  ]),
  page("hosts/:host", "HostPage", () => import("./cluster/hosts/HostPage")),
]);

const shellRoutes: RouteObject[] = [
  { index: true, Component: AppsPage },
  { path: "apps", element: <Navigate replace to="/" /> },
  appRoute,
  page("new", "NewAppPage", () => import("./apps/NewAppPage")),
  page("projects", "ProjectsPage", () => import("./projects/ProjectsPage")),
  page("projects/:project", "ProjectPage", () => import("./projects/ProjectPage")),
  page("projects/:project/change", "ChangeProjectPage", () => import("./projects/ChangeProjectPage")),
  page("new-project", "NewProjectPage", () => import("./projects/NewProjectPage")),
  page("templates", "TemplatesPage", () => import("./projects/templates/TemplatesPage")),
  page("templates/install", "InstallTemplatePage", () => import("./projects/templates/InstallTemplatePage")),
  clusterRoute,
  page("people", "PeoplePage", () => import("./people/PeoplePage")),
  page("teams", "TeamsPage", () => import("./people/TeamsPage")),
  page("teams/:team", "TeamPage", () => import("./people/TeamPage")),
  page("tokens", "TokensPage", () => import("./people/TokensPage")),
  page("notifications", "NotificationsPage", () => import("./notifications/NotificationsPage")),
  page("audit", "AuditPage", () => import("./people/AuditPage")),
  page("client", "ClientPage", () => import("./account/ClientPage")),
  page("account", "AccountPage", () => import("./account/AccountPage")),
];

export const routes: RouteObject[] = [
  {
    ErrorBoundary: ErrorPage,
    HydrateFallback: LoadingPage,
    children: [
      page("login", "LoginPage", () => import("./login/LoginPage")),
      page("forgot", "ForgotPage", () => import("./login/ForgotPage")),
      page("reset", "ResetPage", () => import("./login/ResetPage")),
      page("invitation", "InvitationPage", () => import("./login/InvitationPage")),
      {
        Component: RequireLogin,
        children: [
          page("authorize", "AuthorizePage", () => import("./login/AuthorizePage")),
          { Component: Shell, children: shellRoutes },
        ],
      },
      { path: "*", Component: NotFoundPage },
    ],
  },
];
