// Opens a project, has a file refused, and installs a template. LINK invites an administrator.
// The cluster must have the project `shop`, and the template `hello` in the catalogue `own`.

import assert from "node:assert/strict";

import { PATIENCE } from "./chromium.ts";
import { runStory, type Story, waitUntil } from "./story.ts";
import type { Visit } from "./visit.ts";

const APPLY_TIMEOUT_MS = 180_000 * PATIENCE;
const PRIVILEGED_FILE = "services:\n  web:\n    image: nginx\n    privileged: true\n";

function section(visit: Visit, name: string) {
  return visit.page.getByRole("region", { name, exact: true });
}

async function openTheShop({ admin }: Story) {
  await admin.follow("Projects");
  await admin.check("projects", admin.link("shop"));

  await admin.follow("shop");
  const apps = section(admin, "Apps");
  await admin.check("project", apps);
  const services = await apps.locator("td[data-title=Service]").allTextContents();
  assert.deepEqual(services, ["db", "migrate", "proxy", "web", "worker"]);
}

async function pasteAFileThatIsRefused({ admin }: Story) {
  await admin.follow("Projects", "New project");
  await admin.field("Compose file or flynn.toml").fill(PRIVILEGED_FILE);
  await admin.field("Name").fill("refused");
  await admin.button("Show plan").click();

  const plan = section(admin, "Plan");
  await admin.check("new-project", plan);
  const refusals = await plan.getByRole("list", { name: "Refusals" }).getByRole("listitem").allTextContents();
  assert.match(refusals.join("\n"), /compose\.yaml, line 4, column \d+.*privileged/i);
  assert.equal(await admin.button("Apply plan").count(), 0);
}

async function seeThePlanGoAfterAnEdit({ admin }: Story) {
  await admin.field("Name").fill("edited");
  await section(admin, "Plan").waitFor({ state: "detached" });
}

async function installATemplate({ admin }: Story) {
  await admin.follow("Projects", "Templates");
  await admin.page.getByRole("searchbox", { name: "Search templates" }).fill("hello");
  await admin.page.waitForURL(/search=hello/);
  await admin.waitUntilLoaded();
  await admin.check("templates", admin.link("Install own/hello"));

  await admin.follow("Install own/hello");
  await admin.button("Show plan").click();
  const plan = section(admin, "Plan");
  await admin.check("install-template", plan);
  assert.match(await plan.innerText(), /This creates the project hello\./);

  await admin.button("Apply plan").click();
  await admin.waitFor(admin.heading("hello"));
  const outcome = section(admin, "Last apply")
    .getByRole("status")
    .getByText(/^(Succeeded|Failed|Cancelled)$/);
  assert.equal(await outcome.innerText({ timeout: APPLY_TIMEOUT_MS }), "Succeeded");
  await admin.screenshot("installed-template");
}

async function openTheInstalledApp({ admin, domain }: Story) {
  const link = section(admin, "Apps").getByRole("link", { name: `hello.${domain}` });
  const [tab] = await Promise.all([admin.page.context().waitForEvent("page"), link.click()]);
  await tab.waitForLoadState();

  // The router may learn of the app's job a moment after the apply has ended.
  await waitUntil("the app answers", async () => {
    if ((await tab.locator("body").innerText()).includes("hello from the template")) return true;
    await tab.reload();
    return false;
  });
  await tab.close();
}

await runStory("[SCREENSHOTS=FOLDER] projects LINK", [
  openTheShop,
  pasteAFileThatIsRefused,
  seeThePlanGoAfterAnEdit,
  installATemplate,
  openTheInstalledApp,
]);
