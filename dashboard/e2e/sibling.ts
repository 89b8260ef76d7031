// To a browser, an app beside the dashboard is the same site, so its requests carry the person's cookie.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";

import { flynn, type Story } from "./story.ts";

/** Tries to read, to create the app `name`, and to open a terminal, from a script of the page. */
function tryApi(page: Page, origin: string, app: string, name: string) {
  return page.evaluate(
    async ({ api, app, name }) => {
      const canRead = await fetch(`${api}/apps/${app}/env/GREETING`, { credentials: "include" }).then(
        (response) => response.ok,
        () => false,
      );

      // The first request needs no permission by CORS, so it reaches the controller. The second has a preflight.
      const create = { method: "POST", credentials: "include", body: JSON.stringify({ name }) } as const;
      await fetch(`${api}/apps`, { ...create, mode: "no-cors" }).catch(() => null);
      await fetch(`${api}/apps`, { ...create, headers: { "Content-Type": "application/json" } }).catch(() => null);

      const opens = (connection: EventSource | WebSocket) =>
        new Promise<boolean>((resolve) => {
          connection.onopen = () => resolve(true);
          connection.onerror = () => resolve(false);
        }).finally(() => connection.close());
      const canFollowEvents = await opens(new EventSource(`${api}/events`, { withCredentials: true }));
      const canOpenTerminal = await opens(
        new WebSocket(`${api.replace("https", "wss")}/apps/${app}/terminal?columns=80&rows=24`),
      );
      return { canRead, canFollowEvents, canOpenTerminal };
    },
    { api: `${origin}/api`, app, name },
  );
}

export async function assertSiblingIsPowerless({ admin, origin }: Story, app: string): Promise<void> {
  const tab = await admin.page.context().newPage();
  const response = await tab.goto(origin.replace("dashboard", app));
  assert.equal(response?.status(), 200);
  assert.equal(
    await response.headerValue("Content-Security-Policy"),
    null,
    "the app's own policy would stop the requests",
  );

  assert.deepEqual(await tryApi(tab, origin, app, "from-sibling"), {
    canRead: false,
    canFollowEvents: false,
    canOpenTerminal: false,
  });
  assert.doesNotMatch(await flynn("apps"), /from-sibling/);

  // The same script works on the dashboard's origin, so the origin is the reason for the refusals.
  await tab.goto(origin);
  assert.deepEqual(await tryApi(tab, origin, app, "from-dashboard"), {
    canRead: true,
    canFollowEvents: true,
    canOpenTerminal: true,
  });
  assert.match(await flynn("apps"), /from-dashboard/);
  await tab.close();
}
