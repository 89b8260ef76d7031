// Does one step of a cluster scenario in Chromium.

import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";

import { launch, newVisit } from "./chromium.ts";
import { addDatabase } from "./databases.ts";
import { drain, removeHost, undoDrain } from "./maintenance.ts";
import { accept, authorize, connectSso, disconnectSso, enableTotp, login, sso } from "./steps.ts";
import type { Visit } from "./visit.ts";

const USAGE = `usage: PROFILE=FOLDER ADDRESS=IP DOMAIN=NAME [SCREENSHOTS=FOLDER] browser STEP

  accept URL EMAIL PASSWORD               accepts an invitation and prints the login command
  login URL EMAIL PASSWORD [TOTP_SECRET]  logs in
  enable-totp URL PASSWORD                turns on the second factor and prints its secret
  sso URL LOGIN_NAME                      logs in at identity-provider and prints the login command
  connect-sso URL PASSWORD LOGIN_NAME     connects an account without a second factor to identity-provider
  disconnect-sso URL PASSWORD             disconnects that account again
  authorize URL                           consents, then prints the code or follows the redirect
  add-database APP PROVIDER               adds a database, and prints the progress of its engine's download
  drain HOST                              drains a host and prints the last progress text
  undo-drain HOST                         lets that host take jobs again
  remove-host HOST                        removes a drained or dead host, with its data, and prints the last progress text`;

const STEPS: Record<string, { required: number; run: (visit: Visit, ...values: string[]) => Promise<string> }> = {
  accept: { required: 3, run: accept },
  login: { required: 3, run: login },
  "enable-totp": { required: 2, run: enableTotp },
  sso: { required: 2, run: sso },
  "connect-sso": { required: 3, run: connectSso },
  "disconnect-sso": { required: 2, run: disconnectSso },
  authorize: { required: 1, run: authorize },
  "add-database": { required: 2, run: addDatabase },
  drain: { required: 1, run: drain },
  "undo-drain": { required: 1, run: undoDrain },
  "remove-host": { required: 1, run: removeHost },
};

const [name = "", ...values] = process.argv.slice(2);
const step = STEPS[name];
const { PROFILE, ADDRESS, DOMAIN } = process.env;
if (!step || values.length < step.required || !PROFILE || !ADDRESS || !DOMAIN) {
  console.error(USAGE);
  process.exit(2);
}

// A profile of Chromium's own would lose the cookies that have no expiry date.
mkdirSync(PROFILE, { recursive: true });
const cookies = join(PROFILE, "cookies.json");

const browser = await launch(DOMAIN, ADDRESS);
const visit = await newVisit(browser, {
  baseURL: `https://dashboard.${DOMAIN}`,
  storageState: existsSync(cookies) ? cookies : undefined,
});

try {
  const output = await step.run(visit, ...values);
  await visit.page.context().storageState({ path: cookies });
  if (output) console.log(output);
} catch (error) {
  process.exitCode = 1;
  console.error(`${name} failed at ${visit.page.url()}: ${String(error)}`);
  console.error(`The page shows:\n${await visit.page.locator("body").innerText()}`);
  await visit.screenshot(`${name}-failed`);
} finally {
  await browser.close();
}
