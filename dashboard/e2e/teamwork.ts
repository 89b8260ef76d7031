// The steps of first-hour in which a colleague joins and leaves. They need the apps `hello` and `shop`, and the second
// must have PostgreSQL and Redis. The steps run in the order of TEAMWORK.

import assert from "node:assert/strict";

import { newVisit } from "./chromium.ts";
import { startMailbox } from "./mailbox.ts";
import { enableTotp } from "./steps.ts";
import { PASSWORD, type Story, waitUntil } from "./story.ts";
import { Visit } from "./visit.ts";

const COLLEAGUE = "ada@example.com";
const NEW_PASSWORD = "another password only for tests";

// The steps pass these on.
let colleague: Visit;
let recoveryCodes: string[];
let mailedLinks: string[];

/** Opens a second tab of the administrator, in which a refused request does not count as a problem. */
async function inTolerantTab({ admin }: Story, path: string, act: (tab: Visit) => Promise<void>) {
  const tab = new Visit(await admin.page.context().newPage());
  await tab.page.goto(path);
  await act(tab);
  tab.assertNoProblems(path);
  await tab.page.close();
}

async function enterRecoveryCode(visit: Visit) {
  await visit.button("Use a recovery code").click();
  await visit.field("Recovery code").fill(recoveryCodes.pop() ?? "");
}

async function setTheRulesOfATeam({ admin }: Story) {
  await admin.call("PUT", "/teams/web");
  await admin.page.goto("/teams/web");
  await admin.button("Change rule").click();
  await admin.dialog.getByRole("radio", { name: "Second factor" }).check();
  await admin.submit();

  await admin.button("Reserve domain").click();
  await admin.field("Domain").fill("example.org");
  await admin.submit();
  await admin.waitFor(admin.row("example.org"));

  await admin.button("Change the limit “Disk”").click();
  await admin.field("Amount in GB").fill("100");
  await admin.submit();
  await admin.waitFor(admin.row("Disk").getByText("100 GB"));
}

async function createATokenForTheTeam({ admin }: Story) {
  await admin.button("New token").click();
  await admin.field("Name").fill("ci");
  await admin.submit();
  await admin.waitFor(admin.copyBlock("Token"));
  await admin.button("Done").click();
  await admin.waitFor(admin.row("team web"));
}

async function inviteAColleagueByMail({ admin, browser, origin }: Story) {
  const mailbox = await startMailbox(process.env.ADDRESS?.split(":")[0] ?? "");
  mailedLinks = mailbox.links;
  await admin.call("PUT", "/notification-settings", { smtp_url: mailbox.url, mail_from: "flynn@example.com" });

  await admin.follow("People");
  await admin.button("Invite").click();
  await admin.field("E-mail address").fill(COLLEAGUE);
  await admin.dialog.getByRole("combobox", { name: "Team" }).selectOption("web");
  await admin.submit();
  assert.match(await admin.dialog.innerText(), /Flynn has mailed this link/);
  await admin.button("Done").click();

  colleague = await newVisit(browser, { baseURL: origin });
  await colleague.page.goto(mailedLinks.pop() ?? "");
  await colleague.field("Name").fill("Ada");
  await colleague.field("Password").fill(PASSWORD);
  await colleague.button("Create account").click();
}

async function meetTheLoginRuleAndSaveTheRecoveryCodes({ origin }: Story) {
  const notice = colleague.page.getByText("The team web requires a second factor");
  await colleague.waitFor(notice);
  await enableTotp(colleague, origin, PASSWORD);
  await notice.waitFor({ state: "detached" });

  recoveryCodes = (await colleague.copyBlock("New recovery codes").innerText()).split("\n");
  await colleague.button("I have saved the codes").click();
  await colleague.button("Make new recovery codes").click();
  await colleague.field("Password").fill(PASSWORD);
  await enterRecoveryCode(colleague);
  await colleague.button("Make new codes").click();
  await colleague.waitFor(colleague.copyBlock("New recovery codes"));
  recoveryCodes = (await colleague.copyBlock("New recovery codes").innerText()).split("\n");
}

async function logOutEverywhereAndForgetThePassword() {
  await colleague.button("Log out everywhere").click();
  const loaded = colleague.page.waitForEvent("load");
  await colleague.button("End all logins").click();
  await loaded;

  await colleague.link("Forgot your password?").click();
  await colleague.waitFor(colleague.button("Send link"));
  await colleague.field("E-mail address").fill(COLLEAGUE);
  await colleague.button("Send link").click();
  await colleague.waitFor(colleague.heading("Check your mail"));
  await waitUntil("the mail arrives", () => Promise.resolve(mailedLinks.length > 0));

  await colleague.page.goto(mailedLinks.pop() ?? "");
  await colleague.field("New password").fill(NEW_PASSWORD);
  await colleague.button("Set password").click();
  await enterRecoveryCode(colleague);
  await colleague.check("reset", colleague.field("Recovery code"));
  await colleague.button("Set password").click();
  await colleague.waitFor(colleague.heading("Apps"));
}

async function logInWithARecoveryCodeAndEndThatLogin({ browser, origin }: Story) {
  const phone = await newVisit(browser, { baseURL: origin });
  await phone.page.goto("/account");
  await phone.field("E-mail address").fill(COLLEAGUE);
  await phone.field("Password").fill(NEW_PASSWORD);
  await phone.button("Log in").click();
  await enterRecoveryCode(phone);
  await phone.button("Log in").click();
  await phone.waitFor(phone.page.getByText("8 codes left"));

  await colleague.follow(/^Account of/);
  await colleague.button(/^End the login from/).click();
  await colleague.submit();
  await phone.page.reload();
  await phone.waitFor(phone.heading("Log in"));
  await phone.page.context().close();
}

async function createAReadOnlyUser({ admin }: Story) {
  await admin.call("PUT", `/apps/shop/access/${COLLEAGUE}`, { role: "developer" });
  await colleague.page.goto("/apps/shop/settings/databases");
  await colleague.follow("postgres");
  await colleague.button("Create read-only user").click();
  await colleague.submit();
  assert.match(await colleague.copyBlock("Read-only address").innerText(), /^postgres:\/\/ro_/);
  await colleague.button("Done").click();
  await colleague.waitFor(colleague.button("Remove user"));
}

async function rotateALeakedPassword() {
  await colleague.button("Rotate password").click();
  await colleague.dialog.getByRole("checkbox", { name: "End the old password at once" }).check();
  await colleague.submit();
  await waitForRotations(colleague, 1);
  await colleague.page.context().close();
}

async function waitForRotations(visit: Visit, count: number) {
  const ended = visit.page.getByRole("status").filter({ hasText: /Rotate the password.*(Succeeded|Failed)/ });
  await visit.waitFor(ended.nth(count - 1));
  assert.doesNotMatch((await ended.allInnerTexts()).join(), /Failed/);
}

async function learnWhyAnAppCannotMoveAndRemoveItsLink(story: Story) {
  await story.admin.call("PUT", "/network/links/hello/shop");
  await inTolerantTab(story, "/apps/shop/settings/access", async (tab) => {
    await tab.button("Move app").and(tab.page.locator(":not([aria-disabled])")).click();
    await tab.submitAndBeRefused("shares the things above");
    assert.match(await tab.dialog.getByRole("list").innerText(), /flynn -a shop access remove ada@example.com$/m);
    await tab.button("Cancel").click();

    await tab.row("Incoming").locator(tab.button("Remove the link from hello to shop")).click();
    await tab.submit();
    await tab.waitFor(tab.page.getByText("No link leads from or to this app."));
  });
}

async function removeTheColleagueAndRotateTheExposedPasswords({ admin }: Story) {
  await admin.follow("People");
  await admin.button(`Remove ${COLLEAGUE}`).click();
  await admin.check("footprint", admin.dialog.getByText("Has read DATABASE_URL."));

  // Of the app's two databases, the colleague has already rotated one after reading its address.
  await admin.dialog.getByRole("checkbox", { name: "Rotate 1 database password" }).check();
  await admin.submit();
  await admin.waitFor(admin.page.getByText("Rotating 1 password."));

  await admin.page.goto("/apps/shop/settings/databases");
  await waitForRotations(admin, 2);
}

async function forgetTheKeyOfAGitServer({ admin }: Story) {
  await admin.call("POST", "/apps/shop/host-keys", {
    host: "git.example.org",
    algorithm: "ssh-ed25519",
    public: "AAAA",
  });
  await admin.follow("Deploy on push");
  await admin.waitFor(admin.row("git.example.org").getByText(/^SHA256:/));
  await admin.button("Forget keys").click();
  await admin.submit();
  await admin.row("git.example.org").waitFor({ state: "detached" });
}

async function undeleteAnAppWhoseTeamIsGone(story: Story) {
  const { admin } = story;
  await admin.call("POST", "/apps?team=web", { name: "orphan" });
  await admin.call("DELETE", "/apps/orphan");
  await admin.call("DELETE", "/teams/web");

  await inTolerantTab(story, "/", async (tab) => {
    await tab.row("orphan").locator(tab.button("Undelete")).click();
    await tab.submitAndBeRefused("Choose the team");
    await tab.dialog.getByRole("combobox", { name: "Team" }).selectOption("default");
    await tab.dialog.locator("[type=submit]").click();
    await tab.page.getByText("orphan is back.").waitFor();
  });
  assert.equal((await admin.call<{ team: string }>("GET", "/apps/orphan/access")).team, "default");
}

export const TEAMWORK = [
  setTheRulesOfATeam,
  createATokenForTheTeam,
  inviteAColleagueByMail,
  meetTheLoginRuleAndSaveTheRecoveryCodes,
  logOutEverywhereAndForgetThePassword,
  logInWithARecoveryCodeAndEndThatLogin,
  createAReadOnlyUser,
  rotateALeakedPassword,
  learnWhyAnAppCannotMoveAndRemoveItsLink,
  removeTheColleagueAndRotateTheExposedPasswords,
  forgetTheKeyOfAGitServer,
  undeleteAnAppWhoseTeamIsGone,
];
