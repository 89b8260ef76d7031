// The steps of `browser` that maintain a host. They need an administrator's cookies, and return the last progress text.

import { PATIENCE } from "./chromium.ts";
import type { Visit } from "./visit.ts";

const ACTIVITY_TIMEOUT_MS = 300_000 * PATIENCE;

/** Waits until the page says that an activity has finished, and returns its text. Fails if it is blocked or has failed. */
export async function waitForEnd(visit: Visit, name: "Drain" | "Removal" | "Patch" | "Update"): Promise<string> {
  const ended = visit.banner(new RegExp(`^${name} (finished|blocked|failed)$`));
  await ended.waitFor({ timeout: ACTIVITY_TIMEOUT_MS });

  const [title, ...lines] = (await ended.locator(".banner-text").innerText()).split("\n");
  const text = lines.join("\n").trim();
  if (title !== `${name} finished`) throw new Error(`${title ?? name}: ${text}`);
  return text;
}

async function openHost(visit: Visit, host: string): Promise<void> {
  await visit.page.goto("/cluster");
  await visit.waitFor(visit.heading("Cluster").or(visit.button("Log in")));
  if (await visit.button("Log in").isVisible()) throw new Error("the browser is not logged in");

  await visit.check("hosts", visit.page.getByRole("table", { name: "Hosts" }));
  if ((await visit.link(host).count()) === 0) throw new Error(`the table has no host ${host}`);
  await visit.follow(host);
  await visit.waitUntilLoaded();
}

export async function drain(visit: Visit, host: string): Promise<string> {
  await openHost(visit, host);
  await visit.button("Drain").click();
  await visit.check("drain", visit.button("Drain host"));
  await visit.submit();

  const text = await waitForEnd(visit, "Drain");
  await visit.check("drained", visit.button("Undo drain"));
  return text;
}

export async function undoDrain(visit: Visit, host: string): Promise<string> {
  await openHost(visit, host);
  await visit.button("Undo drain").click();
  await visit.submit();
  await visit.waitFor(visit.page.getByText("Active", { exact: true }));
  return "";
}

/** Accepts all losses, and also removes a host that is down. */
export async function removeHost(visit: Visit, host: string): Promise<string> {
  await openHost(visit, host);
  await visit.button("Remove").click();
  await visit.check("remove-host", visit.button("Remove host").or(visit.dialog.getByRole("note")).first());
  if (!(await visit.button("Remove host").isVisible()))
    throw new Error(await visit.dialog.getByRole("note").innerText());

  const force = visit.dialog.getByRole("checkbox");
  if (await force.isVisible()) await force.check();
  const confirmation = visit.field(`Type ${host} to confirm`);
  if (await confirmation.isVisible()) await confirmation.fill(host);
  await visit.submit();

  const text = await waitForEnd(visit, "Removal");
  await visit.check("removed", visit.heading(`Host ${host}`));
  return text;
}
