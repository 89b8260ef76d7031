// A newcomer's first hour on a new cluster. LINK is the first administrator's link.

import assert from "node:assert/strict";

import { newVisit } from "./chromium.ts";
import { forEachPage } from "./pages.ts";
import { PIPELINE } from "./pipeline.ts";
import { assertSiblingIsPowerless } from "./sibling.ts";
import { accept } from "./steps.ts";
import { ADMIN, flynn, PASSWORD, runStory, type Story, waitUntil } from "./story.ts";
import { TEAMWORK } from "./teamwork.ts";
import type { Visit } from "./visit.ts";

const APP = "hello";
const VOLUME = "/data of web.1";
const MARKUP = '<b id="markup">Good morning</b>';
const CRASH = "cannot read the page missing.html";

/** All that a viewer may press. None of these changes anything of the team. */
const HARMLESS_BUTTONS = /^(Show |Download |Copy|Jump to the end)/;

function health(visit: Visit, text: string) {
  return visit.page.getByRole("status", { name: "Health" }).getByText(text);
}

/** Reloads a site beside the dashboard, in a tab of its own, until the condition holds. */
async function visitSite({ admin, origin }: Story, name: string, until: (text: string) => boolean | Promise<boolean>) {
  const tab = await admin.page.context().newPage();
  await waitUntil(`a visit to ${name} has its effect`, async () => {
    const text = await tab.goto(origin.replace("dashboard", name)).then(
      () => tab.locator("body").innerText(),
      () => "",
    );
    return until(text);
  });
  await tab.close();
}

async function deployTheExample({ admin }: Story) {
  await admin.follow("Apps", "New app");
  await admin.page.getByRole("radio", { name: "Example" }).click();
  await admin.waitFor(admin.page.getByRole("radio", { name: "Welcome" }));
  await admin.field("Name").fill(APP);
  await admin.field("Variables").fill("# From my laptop\nGREETING='Hello at once'");
  await admin.checkEveryLook("new-app");
  await admin.button("Create and deploy").click();
  await admin.waitFor(admin.heading("Build"));
}

async function leaveWhileItBuilds({ admin }: Story) {
  const buildPage = admin.page.url();
  await admin.page.goto("about:blank");
  await waitUntil("the app runs", async () => /web.* up /.test(await flynn("-a", APP, "ps")));

  await admin.page.goto(buildPage);
  await admin.waitFor(admin.link("Open the app"));
  await admin.waitFor(admin.page.locator(".log-line"));
  await admin.waitFor(health(admin, "Healthy"));
}

async function findTheVariablesInTheFirstDeploy(story: Story) {
  await visitSite(story, APP, (text) => text.includes("Hello at once"));
}

async function collectAChangeOnTheCommandLine({ admin }: Story) {
  await flynn("-a", APP, "env", "set", "--no-restart", "COLOUR=green");
  await admin.check("pending-change", admin.page.getByText("1 pending change"));
}

async function findTheCollectedChangeDeployed({ admin }: Story) {
  await admin.page.getByText("1 pending change").waitFor({ state: "detached" });
  assert.equal(await flynn("-a", APP, "env", "get", "COLOUR"), "green");
}

async function addADatabase({ admin }: Story) {
  await admin.follow("Settings", "Databases");
  await admin.button("Add database").click();
  await admin.dialog.getByText("Show the flynn command").click();
  assert.equal(await admin.copyBlock("Equivalent command").innerText(), `flynn -a ${APP} resource add postgres`);
  await admin.checkEveryLook("add-database");
  await admin.submit();
  await admin.waitFor(admin.row("DATABASE_URL"));
}

async function pasteVariables({ admin }: Story) {
  await admin.follow("Environment");
  await admin.button("Paste .env").click();
  await admin.field("Content").fill(`# A comment\nGREETING='${MARKUP}'\nLOG_LEVEL=debug`);
  await admin.submit();
  await admin.button("Review and deploy").click();
  await admin.check("review", admin.heading("Deploy 2 changes"));
  await admin.submit();

  await admin.page.reload();
  await admin.waitFor(admin.button("Reveal GREETING"));
  assert.doesNotMatch(await admin.page.content(), /Good morning/);
  await admin.button("Reveal GREETING").click();
  await admin.waitFor(admin.page.getByText(MARKUP));
  assert.equal(await admin.page.locator("#markup").count(), 0);
}

async function addADomain(story: Story) {
  const { admin, domain } = story;
  await admin.follow("Domains");
  await admin.button("Add domain").click();
  await admin.field("Domain").fill(`www.${domain}`);
  await admin.page.getByRole("radio", { name: "The cluster's certificate" }).check();
  await admin.submit();

  await admin.waitFor(admin.page.getByText("Added the domain."));
  await admin.waitFor(admin.row(`www.${domain}`));
  await visitSite(story, "www", (text) => text.includes("Good morning"));
}

async function breakTheApp(story: Story) {
  const { admin } = story;
  await admin.follow("Environment");
  await admin.button("Add variable").click();
  await admin.field("Name").fill("PAGE");
  await admin.field("Value").fill("missing.html");
  await admin.submit();
  await admin.button("Review and deploy").click();
  await admin.submit();
  assert.equal(await flynn("-a", APP, "env", "get", "GREETING"), MARKUP, "a hidden variable keeps its value");

  await admin.follow("Overview");
  await visitSite(story, APP, () => health(admin, "Crashing").isVisible());
}

async function readWhy({ admin }: Story) {
  await admin.follow("Read the log");
  const log = admin.page.getByRole("log", { name: "Log" });
  await admin.waitFor(log.getByText(CRASH));

  await admin.page.getByRole("searchbox").fill(CRASH);
  await admin.check("log-search", log.locator("mark"));
  // The job that has printed this line has ended, and still has its name.
  await admin.waitFor(log.getByText("web.1", { exact: true }));
  await admin.follow("Overview");
  await admin.checkEveryLook("crashing");
}

async function rollBack(story: Story) {
  const { admin } = story;
  await admin.follow("Releases");
  const button = admin.button("Roll back");
  await admin.waitFor(admin.row(/^v2 /).locator(button));
  assert.match(await admin.row(/^v1 /).innerText(), /GREETING/);
  assert.equal(await admin.row(/^v1 /).locator(button).count(), 0, "the release before the first build has no code");

  await admin
    .row(/LOG_LEVEL/)
    .locator(button)
    .click();
  await admin.check("roll-back", admin.dialog.getByText("Variable PAGE"));
  await admin.submit();
  await visitSite(story, APP, (text) => text.includes("Good morning"));
}

async function jumpToTheLog({ admin }: Story) {
  await admin.page.keyboard.press("Control+k");
  await admin.dialog.getByRole("combobox").fill(`${APP} logs`);
  await admin.check("palette", admin.dialog.getByRole("option", { name: `Logs ${APP}`, selected: true }));
  await admin.page.keyboard.press("Enter");

  await admin.waitFor(admin.page.locator(".log-line"));
  await flynn("-a", APP, "run", "-l", "printenv", "GREETING");
  await admin.waitFor(admin.page.getByRole("log").getByText(MARKUP));
  assert.equal(await admin.page.locator("#markup").count(), 0);
}

async function openTerminals({ admin }: Story) {
  await admin.follow("Terminal");
  // The list must not hold the job that the rollback has replaced.
  await admin.page.reload();

  for (const [label, type] of [
    ["In a new job", ""],
    ["In web.1", "web"],
  ] as const) {
    await admin.page.getByRole("combobox", { name: "Job" }).selectOption({ label });
    await admin.button("Open shell").click();
    await admin.waitFor(admin.page.getByText("Connected", { exact: true }));
    await admin.page.keyboard.insertText('echo "[$FLYNN_PROCESS_TYPE] ${DATABASE_URL%%:*}"');
    await admin.page.keyboard.press("Enter");
    await admin.check("shell", admin.page.getByText(`[${type}] postgres`));
    await admin.page.keyboard.type("exit 3\n");
    await admin.waitFor(admin.page.getByText("The shell has exited with status 3"));
  }
}

async function lookAtEveryPage({ admin }: Story) {
  const reveals = () => admin.call("GET", `/audit?kind=reveal&actor=${ADMIN}`);
  const before = await reveals();
  await forEachPage(admin, APP, (name) => admin.checkEveryLook(name));
  assert.deepEqual(await reveals(), before, "looking at a page reveals no secret");
}

async function inviteAViewerWhoCanChangeNothing({ admin, browser, origin }: Story) {
  await admin.follow("People");
  await admin.button("Invite").click();
  await admin.field("E-mail address").fill("viewer@example.com");
  await admin.dialog.getByRole("combobox", { name: "Team" }).selectOption("default");
  await admin.dialog.getByRole("radio", { name: "Viewer" }).check();
  await admin.submit();
  const link = await admin.copyBlock("Invitation link").innerText();
  await admin.button("Done").click();

  const viewer = await newVisit(browser);
  viewer.forbidConsoleErrors();
  await accept(viewer, link, "viewer@example.com", PASSWORD);
  await forEachPage(viewer, APP, async (name) => {
    if (["account", "tokens"].includes(name)) return;
    if (["terminal", "cluster"].includes(name))
      await viewer.check(`viewer-${name}`, viewer.page.getByText("Not allowed"));

    const enabled = viewer.page.getByRole("main").getByRole("button", { disabled: false });
    const labels = await enabled.evaluateAll((buttons) =>
      buttons.map((button) => button.ariaLabel ?? button.textContent),
    );
    assert.deepEqual(
      labels.filter((label) => !HARMLESS_BUTTONS.test(label)),
      [],
      `buttons on the page ${name}`,
    );
  });

  await viewer.follow("Apps", APP);
  await viewer.button("Restart").press("Enter");
  await viewer.check("viewer-overview", viewer.page.getByText("This needs the role developer"));

  // Disabled buttons are a courtesy. The controller has to refuse too.
  for (const [method, path] of [
    ["DELETE", ""],
    ["POST", "/builds"],
    ["GET", "/env/GREETING"],
  ] as const) {
    const status = await viewer.page.evaluate(async ({ url, method }) => (await fetch(url, { method })).status, {
      url: `${origin}/api/apps/${APP}${path}`,
      method,
    });
    assert.equal(status, 403, `${method} ${path}`);
  }
  await viewer.page.context().close();
}

async function visitTheAppWhileLoggedIn(story: Story) {
  await assertSiblingIsPowerless(story, APP);
}

async function seeTheAppHealthyAgain({ admin }: Story) {
  await admin.follow("Apps", APP);
  await admin.waitFor(health(admin, "Healthy"));
}

async function seeTheMemoryOfTheAppItself({ admin }: Story) {
  await admin.follow("Apps", APP);
  await admin.waitFor(admin.page.getByText(/per web job/));
}

async function createAnAppWithTwoDatabases({ admin }: Story) {
  await admin.follow("Apps", "New app");
  await admin.page.getByRole("radio", { name: "My computer" }).click();
  await admin.field("Name").fill("shop");
  for (const name of ["PostgreSQL", "Redis"]) await admin.page.getByRole("checkbox", { name }).check();
  await admin.field("Variables").fill("COLOUR=red\nDATABASE_URL=postgres://localhost/shop");
  await admin.button("Create app").click();
  const refusal = admin.page.getByRole("alert").filter({ hasText: "Your DATABASE_URL would keep the app from" });
  await refusal.waitFor();

  await admin.field("Variables").fill("COLOUR=red");
  await admin.button("Create app").click();
  await refusal.waitFor({ state: "hidden" });
  await admin.waitFor(admin.heading("Nothing runs yet"));

  const variables = await flynn("-a", "shop", "env");
  for (const line of [/^COLOUR=red$/m, /^DATABASE_URL=postgres:/m, /^REDIS_URL=redis:/m]) assert.match(variables, line);
}

async function backUp({ admin }: Story) {
  await admin.follow("Apps", APP, "Settings", "Volumes");
  await admin.button("Add volume").click();
  await admin.field("Path").fill("/data");
  await admin.submit();

  await admin.follow("Cluster", "Backups");
  await admin.button("Change schedule").click();
  await admin.field("Schedule").and(admin.page.getByRole("textbox")).fill("0 0 29 2 *");
  await admin.submit();
  await admin.button("Back up now").click();
  await admin.submit();
  await admin.check("backups", admin.row("Good"));
}

async function changeSetting(admin: Visit, title: string, value: string, shown: string) {
  const section = admin.page.getByRole("region", { name: title });
  await section.locator(admin.button("Change")).click();
  await admin.dialog.getByRole("textbox").fill(value);
  await admin.submit();
  await admin.waitFor(section.getByText(shown, { exact: true }));
}

async function changeHowTheAppIsDeployed({ admin }: Story) {
  await admin.follow("Apps", APP, "Settings", "General");
  await changeSetting(admin, "Time for running requests", "45", "45 seconds");
  await admin.follow("Volumes");
  await changeSetting(admin, "Volumes of the release command", "web.1", "Shared with web.1");
  await changeSetting(admin, "Volumes of scheduled jobs", "web.1", "Shared with web.1");
  await changeSetting(admin, "Volumes of the release command", "", "None");

  const meta = await flynn("-a", APP, "meta");
  assert.match(meta, /deploy.drain_timeout\W+45/);
  assert.match(meta, /cron.volume\W+web.1/);
  assert.doesNotMatch(meta, /release.volume/);
}

async function restoreAVolumeFromItsPage({ admin }: Story) {
  await admin.follow("Apps", APP, "Settings", "Backups");
  await admin.check("copies", admin.row(VOLUME).getByText("Good", { exact: true }));
  await admin.follow(VOLUME);
  await admin.waitFor(admin.heading(`Volume ${VOLUME}`));
  await admin.checkEveryLook("volume");

  await admin.button("Restore").first().click();
  await admin.submit();
  await admin.waitFor(admin.page.getByText("This volume is detached"));
}

async function restoreADatabaseFromItsPage({ admin }: Story) {
  await admin.follow("Backups", "postgres");
  await admin.page.reload();
  await admin.waitFor(admin.heading("Database postgres"));
  await admin.waitFor(admin.page.getByRole("region", { name: "Restorable times" }).getByText(/times of its copies/));
  await admin.waitFor(admin.page.getByRole("table", { name: "Copies of postgres" }).getByText("Good"));

  await admin.button("Restore").click();
  await admin.check("restore-database", admin.dialog.getByRole("combobox"));
  await admin.dialog.getByRole("checkbox", { name: /Switch the app/ }).check();
  await admin.dialog.getByText("Show the flynn command").click();
  await admin.waitFor(admin.dialog.getByText(/--replace/));
  await admin.submit();
  await admin.button("Done").click();

  await admin.follow("Overview");
  const restore = admin.page.getByRole("status").filter({ hasText: "Restore postgres" });
  await restore.filter({ hasText: /Succeeded|Failed/ }).waitFor({ timeout: 180_000 });
  await admin.check("restored-database", admin.page.getByText(/The old copy stays attached/));
}

async function deleteTheOldVolumeAndStillFindItsCopies({ admin }: Story) {
  await admin.follow("Settings", "Volumes");
  const oldVolume = admin.row("Detached");
  const address = await oldVolume.getByRole("link").getAttribute("href");
  assert.ok(address);
  await oldVolume.getByRole("button", { name: "Delete the data of /data" }).click();
  await admin.field(/to confirm/).fill(APP);
  await admin.submit();

  await oldVolume.waitFor({ state: "detached" });

  await admin.page.goto(address);
  await admin.waitFor(admin.page.getByText("This volume was deleted"));
  await admin.waitFor(admin.button("Restore"));
}

async function followLinksWithAWrongId({ admin }: Story) {
  await admin.page.goto(`/apps/${APP}/settings/volumes/wrong`);
  await admin.waitFor(admin.page.getByText("Volume not found"));
  await admin.page.goto(`/apps/${APP}/settings/databases/wrong`);
  await admin.check("database-not-found", admin.page.getByText("Database not found"));
  await admin.follow("Show all databases and volumes");
}

async function deleteAndUndelete({ admin }: Story) {
  await admin.follow("General");
  await admin.button("Delete app").click();
  await admin.field(/to confirm/).fill(APP);
  await admin.submit();

  await admin.check("recently-deleted", admin.button("Undelete"));
  await admin.button("Undelete").click();
  await admin.submit();
}

await runStory("[SCREENSHOTS=FOLDER] first-hour LINK", [
  deployTheExample,
  leaveWhileItBuilds,
  findTheVariablesInTheFirstDeploy,
  collectAChangeOnTheCommandLine,
  addADatabase,
  findTheCollectedChangeDeployed,
  pasteVariables,
  addADomain,
  breakTheApp,
  readWhy,
  rollBack,
  jumpToTheLog,
  openTerminals,
  lookAtEveryPage,
  inviteAViewerWhoCanChangeNothing,
  visitTheAppWhileLoggedIn,
  seeTheMemoryOfTheAppItself,
  backUp,
  changeHowTheAppIsDeployed,
  restoreAVolumeFromItsPage,
  restoreADatabaseFromItsPage,
  deleteTheOldVolumeAndStillFindItsCopies,
  followLinksWithAWrongId,
  deleteAndUndelete,
  seeTheAppHealthyAgain,
  createAnAppWithTwoDatabases,
  ...TEAMWORK,
  ...PIPELINE,
]);
