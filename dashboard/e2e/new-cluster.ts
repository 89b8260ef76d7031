// Takes the first administrator of a single host without a domain through the checklist, and then updates and patches it.
// LINK is https://ADDRESS/invitation#…. A step whose variable is unset is left out.

import assert from "node:assert/strict";
import { readFile, writeFile } from "node:fs/promises";

import { newVisit } from "./chromium.ts";
import { waitForEnd } from "./maintenance.ts";
import { forEachClusterPage } from "./pages.ts";
import { login } from "./steps.ts";
import { ADMIN, exitWithUsage, PASSWORD, runStory, type Story, waitUntil } from "./story.ts";
import type { Visit } from "./visit.ts";

const USAGE = `[ACME_DIRECTORY=URL] [BACKUP_URL=s3://… KEY_FILE=FILE AWS_…=… S3_…=…] [JOIN_FILE=FILE] [UPDATE=yes]
  [PATCH=yes] [SCREENSHOTS=FOLDER] new-cluster LINK`;

const DOMAIN = "demo.localhost";
const DASHBOARD_URL = `https://dashboard.${DOMAIN}`;
const { ACME_DIRECTORY, BACKUP_URL, KEY_FILE, JOIN_FILE, UPDATE, PATCH } = process.env;
if (BACKUP_URL && !KEY_FILE) exitWithUsage(USAGE);

function step(visit: Visit, title: string) {
  return visit.page.getByRole("listitem", { name: title, exact: true });
}

function doneMark(visit: Visit, title: string) {
  return step(visit, title).getByRole("img", { name: "Done" });
}

async function beGreeted({ admin }: Story) {
  await admin.follow("Apps");
  await admin.waitFor(admin.page.getByText("0 of 5 done"));
  await admin.checkEveryLook("checklist");
}

async function moveToADomain({ admin }: Story) {
  await admin.button("Set domain").click();
  await admin.field("Domain").fill(DOMAIN);
  await admin.check("set-domain", admin.dialog.getByRole("list", { name: "DNS records" }).getByText(`*.${DOMAIN}`));
  await admin.submit();

  await admin.waitFor(doneMark(admin, "Domain"));
  await admin.check("moved", step(admin, "Domain").getByRole("link", { name: DASHBOARD_URL }));
}

async function logInAtTheNewAddress({ browser }: Story) {
  const visit = await newVisit(browser);
  await login(visit, DASHBOARD_URL, ADMIN, PASSWORD);
  await visit.page.context().close();
}

async function enableCertificates({ admin }: Story) {
  if (!ACME_DIRECTORY) return;

  await admin.button("Enable certificates").click();
  await admin.field("ACME directory").fill(ACME_DIRECTORY);
  await admin.dialog.getByRole("checkbox", { name: /terms of service/ }).check();
  await admin.check("enable-certificates", admin.button("Order certificates"));
  await admin.submit();

  await admin.waitFor(doneMark(admin, "Certificates"));
  await admin.waitFor(step(admin, "Certificates").getByText("flynn cluster update-pin --clear"));

  // The controller restarts for this, and an update must not meet its deployment.
  await waitUntil("the controller is deployed", async () => {
    const deployments = await admin
      .call<{ finished_at?: string | null }[]>("GET", "/apps/controller/deployments")
      .catch(() => undefined);
    return deployments?.every(({ finished_at }) => finished_at) ?? false;
  });
}

async function setTheBackupDestination({ admin }: Story) {
  if (!BACKUP_URL || !KEY_FILE) return;

  await admin.button("Set destination").click();
  await admin.field("Destination").fill(BACKUP_URL);
  await admin.dialog.getByText("More options").click();
  for (const name of ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"])
    await admin.dialog.locator(`[name=${name}]`).fill(process.env[name] ?? "");
  await admin.field("Region").fill(process.env.S3_REGION ?? process.env.AWS_REGION ?? "");
  await admin.field("Endpoint").fill(process.env.S3_ENDPOINT ?? process.env.AWS_ENDPOINT_URL ?? "");
  await admin.dialog.locator("[name=S3_ADDRESSING_STYLE]").setChecked(process.env.S3_ADDRESSING_STYLE === "virtual");

  const downloading = admin.page.waitForEvent("download");
  await admin.button("Download key").click();
  await (await downloading).saveAs(KEY_FILE);
  assert.match(await readFile(KEY_FILE, "utf8"), /^AGE-SECRET-KEY-1\w+\n$/);
  await admin.dialog.getByRole("checkbox", { name: /I have saved/ }).check();
  await admin.check("set-destination", admin.button("Save destination"));
  await admin.submit();

  await admin.waitFor(doneMark(admin, "Backups"));
}

async function addAChannel({ admin }: Story) {
  await admin.button("Add channel").click();
  await admin.dialog.getByRole("combobox", { name: "Send by" }).selectOption("webhook");
  await admin.field("Webhook address").fill(`https://alerts.${DOMAIN}/`);
  await admin.submit();
  await admin.waitFor(admin.copyBlock("Signing secret"));
  await admin.button("Done").click();

  await admin.waitFor(doneMark(admin, "Notifications"));
}

async function getTheJoinCommand({ admin }: Story) {
  if (!JOIN_FILE) return;

  await admin.button("Add host").click();
  await admin.submit();
  const command = admin.copyBlock("Join command");
  await admin.check("join-command", command);
  await writeFile(JOIN_FILE, `${await command.innerText()}\n`);
  await admin.button("Done").click();
}

async function hideTheChecklistAndFindItAgain({ admin }: Story) {
  await admin.button("Hide checklist").click();
  await admin.heading("Set up your cluster").waitFor({ state: "detached" });
  await admin.follow("Cluster", "Setup");
  await admin.waitFor(doneMark(admin, "Domain"));
}

/** `first-hour` checks these pages in the other looks. */
async function lookAtTheClustersPages({ admin }: Story) {
  await forEachClusterPage(admin, async (name) => {
    if (process.env.SCREENSHOTS) await admin.checkEveryLook(name);
    else await admin.check(name, admin.page.getByRole("main"));
  });
}

/** Returns the version that the page of updates offers. */
async function waitForOffer(admin: Visit): Promise<string> {
  const start = admin.button(/^Update to /);
  // The hosts offer no update while a component is still restarting.
  await waitUntil("the cluster offers an update", async () => {
    await admin.waitFor(admin.button("Check again").and(admin.page.locator(":not([data-pending])")));
    if (await start.isVisible()) return true;
    assert.equal(await admin.page.getByText("the cluster is up to date").count(), 0, "the repository offers no update");
    await admin.button("Check again").click();
    return false;
  });

  return (await start.innerText()).replace("Update to ", "").trim();
}

/** Returns false if the cluster refuses because of its health. An emulated server misses a probe now and then. */
async function tryToStartUpdate(admin: Visit, version: string): Promise<boolean> {
  await admin.button(`Update to ${version}`).click();
  await admin.check("update", admin.button("Start update"));

  try {
    await admin.submit();
    return true;
  } catch (error) {
    if (!/the cluster is unhealthy|the status service does not respond/.test(String(error))) throw error;
    console.error(String(error));
  }

  await admin.page.reload();
  await waitForOffer(admin);
  return false;
}

async function update({ admin }: Story) {
  if (UPDATE !== "yes") return;

  await admin.follow("Cluster", "Updates");
  await admin.waitUntilLoaded();
  assert.equal(await admin.banner("Update finished").count(), 0, "a new cluster reports an update");

  const version = await waitForOffer(admin);
  await waitUntil("the cluster accepts the update", () => tryToStartUpdate(admin, version));
  await admin.check("updating", admin.banner(/^Update /));

  const text = await waitForEnd(admin, "Update");
  assert.ok(text.includes(version), `the update to ${version} has ended with: ${text}`);
  await admin.screenshot("updated");
  console.log(text);
}

/** This upgrades the server's packages and reboots it, so it is only for a virtual machine. */
async function patch({ admin }: Story) {
  if (PATCH !== "yes") return;

  await admin.follow("Cluster", "Updates");
  await admin.button("Patch all hosts").click();
  await admin.check("patch", admin.button("Start patch"));
  await admin.submit();
  await admin.check("patching", admin.banner(/^Patch /));

  console.log(await waitForEnd(admin, "Patch"));
  await admin.screenshot("patched");
}

await runStory(
  USAGE,
  [
    beGreeted,
    moveToADomain,
    logInAtTheNewAddress,
    enableCertificates,
    setTheBackupDestination,
    addAChannel,
    getTheJoinCommand,
    hideTheChecklistAndFindItAgain,
    lookAtTheClustersPages,
    update,
    patch,
  ],
  { domain: DOMAIN, restartsController: true },
);
