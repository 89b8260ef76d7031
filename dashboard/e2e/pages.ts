import type { Visit } from "./visit.ts";

const SETTINGS = ["Domains", "Volumes", "Backups", "Scheduled jobs", "Deploy on push", "Access", "General"];
const OTHER_PAGES = ["Command line", "People", "Tokens", "Notifications", "Audit log", "Teams"];
const CLUSTER_TABS = ["Databases", "Backups", "Domain", "Updates", "Setup"];

/** Opens the cluster's first page, and for an administrator also a host's page and the other tabs. */
export async function forEachClusterPage(visit: Visit, inspect: (name: string) => Promise<void>): Promise<void> {
  async function open(name: string, ...links: string[]) {
    await visit.follow(...links);
    await visit.waitUntilLoaded();
    await inspect(name);
  }

  await open("cluster", "Cluster");
  if (await visit.page.getByText("Not allowed").isVisible()) return;

  const host = await visit.page.getByRole("table", { name: "Hosts" }).getByRole("link").first().innerText();
  for (const tab of CLUSTER_TABS) await open(`cluster-${tab.toLowerCase()}`, tab);
  await open("cluster-host", "Hosts", host);
}

/** Opens each page by the links that lead to it. The app must have a build and a PostgreSQL database. */
export async function forEachPage(visit: Visit, app: string, inspect: (name: string) => Promise<void>): Promise<void> {
  async function open(name: string, ...links: (string | RegExp)[]) {
    await visit.follow(...links);
    await visit.waitUntilLoaded();
    if (["Logs", "Build"].includes(name)) await visit.waitFor(visit.page.locator(".log-line"));
    await inspect(name.toLowerCase().replaceAll(" ", "-"));
  }

  await open("Apps", "Apps");
  await open("Overview", app);
  for (const name of ["Previews", "Metrics", "Logs", "Terminal", "Releases"]) await open(name, name);
  await open("Release", /^v\d+ /);
  await open("Build", "Releases", "Build log");
  await open("Environment", "Settings");
  await open("Databases", "Databases");
  await open("Database", "postgres");
  for (const name of SETTINGS) await open(name, name);
  await forEachClusterPage(visit, inspect);
  for (const name of OTHER_PAGES) await open(name, name);
  await open("Team", "default");
  await open("Account", /^Account of/);
}
