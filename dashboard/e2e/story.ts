// The frame of the programs that take an administrator's link: first-hour, new-cluster, screenshots and measure.

import { execFile } from "node:child_process";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";
import type { Browser } from "playwright-core";

import { launch, newVisit, PATIENCE } from "./chromium.ts";
import { accept } from "./steps.ts";
import type { Visit } from "./visit.ts";

export const ADMIN = "admin@example.com";
export const PASSWORD = "a password only for tests";

const CONDITION_TIMEOUT_MS = 120_000 * PATIENCE;
const POLL_INTERVAL_MS = 250;

export interface Story {
  browser: Browser;
  /** The tab of the administrator, who is logged in. */
  admin: Visit;
  /** The dashboard's origin. */
  origin: string;
  /** The cluster's domain. */
  domain: string;
}

interface Options {
  /** The domain whose names lead to the cluster. By default, the link has it. */
  domain?: string;
  /** Requests fail while the controller restarts, so errors in the console are no problem. */
  restartsController?: boolean;
}

export function exitWithUsage(usage: string): never {
  console.error(`usage: ADDRESS=IP ${usage}`);
  process.exit(2);
}

/** Accepts the link in the first argument and runs the steps. After a failure, prints what each tab shows. */
export async function runStory(
  usage: string,
  steps: ((story: Story) => Promise<void>)[],
  options: Options = {},
): Promise<void> {
  const link = process.argv[2];
  const { ADDRESS } = process.env;
  if (!link || !ADDRESS) exitWithUsage(usage);

  const { origin, hostname } = new URL(link);
  const domain = options.domain ?? hostname.replace(/^dashboard\./, "");
  const browser = await launch(domain, ADDRESS);
  const admin = await newVisit(browser, { baseURL: origin });
  if (!options.restartsController) admin.forbidConsoleErrors();

  try {
    await accept(admin, link, ADMIN, PASSWORD);
    for (const step of steps) {
      console.error(`${process.uptime().toFixed().padStart(4)} s  ${step.name}`);
      await step({ browser, admin, origin, domain });
      admin.assertNoProblems(step.name);
    }
  } catch (error) {
    process.exitCode = 1;
    console.error(error);
    for (const page of browser.contexts().flatMap((context) => context.pages())) {
      console.error(`${page.url()} shows:\n${await page.locator("body").innerText()}`);
    }
    await admin.screenshot("failed");
  } finally {
    await browser.close();
  }
}

/** Runs the command-line client, which has the cluster's key, and returns its output. */
export async function flynn(...words: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)("flynn", words);
  return stdout.trim();
}

export async function waitUntil(what: string, holds: () => Promise<boolean>): Promise<void> {
  const deadline = Date.now() + CONDITION_TIMEOUT_MS;
  while (!(await holds())) {
    if (Date.now() > deadline) throw new Error(`timed out waiting until ${what}`);
    await delay(POLL_INTERVAL_MS);
  }
}
