// The places that the navigation and the search offer.

import { Bell, Boxes, KeyRound, Layers, LayoutGrid, ScrollText, Server, SquareTerminal, Users } from "lucide-react";

export const PLATFORM_PLACES = [
  { path: "/", label: "Apps", icon: LayoutGrid },
  { path: "/projects", label: "Projects", icon: Layers },
  { path: "/cluster", label: "Cluster", icon: Server },
  { path: "/client", label: "Command line", icon: SquareTerminal },
];

export const PEOPLE_PLACES = [
  { path: "/people", label: "People", icon: Users },
  { path: "/teams", label: "Teams", icon: Boxes },
  { path: "/tokens", label: "Tokens", icon: KeyRound },
  { path: "/notifications", label: "Notifications", icon: Bell },
  { path: "/audit", label: "Audit log", icon: ScrollText },
];

export const CLUSTER_TABS = [
  { path: "/cluster", label: "Hosts", keywords: "servers drain remove join" },
  { path: "/cluster/databases", label: "Databases", keywords: "servers instances peers" },
  { path: "/cluster/backups", label: "Backups", keywords: "destination schedule" },
  { path: "/cluster/domain", label: "Domain", keywords: "certificates dns zones" },
  { path: "/cluster/updates", label: "Updates", keywords: "version patch" },
  { path: "/cluster/setup", label: "Setup", keywords: "checklist" },
];

export const APP_TABS = [
  { path: "", label: "Overview" },
  { path: "/releases", label: "Releases" },
  { path: "/previews", label: "Previews" },
  { path: "/metrics", label: "Metrics" },
  { path: "/logs", label: "Logs" },
  { path: "/terminal", label: "Terminal" },
  { path: "/settings", label: "Settings" },
];

export const APP_SETTINGS = [
  { path: "/settings", label: "Environment", keywords: "variables secrets" },
  { path: "/settings/domains", label: "Domains", keywords: "routes dns certificates" },
  { path: "/settings/databases", label: "Databases", keywords: "postgres resources" },
  { path: "/settings/volumes", label: "Volumes", keywords: "disks storage" },
  { path: "/settings/backups", label: "Backups", keywords: "copies restore" },
  { path: "/settings/schedules", label: "Scheduled jobs", keywords: "cron" },
  { path: "/settings/repository", label: "Deploy on push", keywords: "git repository webhook" },
  { path: "/settings/access", label: "Access", keywords: "roles protect links network move" },
  { path: "/settings/general", label: "General", keywords: "maintenance rename delete" },
];

export function appPath(app: { name: string }, path = ""): string {
  return `/apps/${encodeURIComponent(app.name)}${path}`;
}

export function projectPath(project: { name: string }, path = ""): string {
  return `/projects/${encodeURIComponent(project.name)}${path}`;
}

export function hostPath(id: string): string {
  return `/cluster/hosts/${encodeURIComponent(id)}`;
}

export function buildPath(app: { name: string }, id: string): string {
  return appPath(app, `/releases/builds/${id}`);
}

export function databasePath(app: { name: string }, id: string): string {
  return appPath(app, `/settings/databases/${id}`);
}

export function volumePath(app: { name: string }, id: string): string {
  return appPath(app, `/settings/volumes/${id}`);
}
