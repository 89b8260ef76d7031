import { existsSync } from "node:fs";

import { type Browser, type BrowserContextOptions, chromium } from "playwright-core";

import { DESKTOP, Visit } from "./visit.ts";

/** How many times longer than usual a test waits, as for a cluster in an emulated machine. */
export const PATIENCE = Number(process.env.FLYNN_TEST_PATIENCE ?? 1);

const ACTION_TIMEOUT_MS = 120_000 * PATIENCE;

/** The same engine without the windows of a browser, which cost time even when nothing shows them. */
const HEADLESS_SHELL = "/usr/lib/chromium/chromium-headless-shell";

/** Starts a browser in which all names below `domain` lead to `address`. */
export function launch(domain: string, address: string): Promise<Browser> {
  return chromium.launch({
    executablePath: existsSync(HEADLESS_SHELL) ? HEADLESS_SHELL : "/usr/bin/chromium",
    args: [
      `--host-resolver-rules=MAP *.${domain} ${address}`,
      "--no-proxy-server",
      "--disable-gpu",
      "--font-render-hinting=none",
      "--disable-lcd-text",
    ],
  });
}

/** Opens a tab with cookies of its own. */
export async function newVisit(browser: Browser, options: BrowserContextOptions = {}): Promise<Visit> {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    viewport: DESKTOP,
    reducedMotion: "reduce",
    ...options,
  });
  context.setDefaultTimeout(ACTION_TIMEOUT_MS);
  return new Visit(await context.newPage());
}
