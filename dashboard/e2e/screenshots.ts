// Fills a cluster with example data, and saves each page in both themes and at a phone's width.
// FOLDER/dashboard.png is the picture for docs/dashboard.png. A second run uses the apps of the first.

import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";

import { newVisit } from "./chromium.ts";
import { forEachPage } from "./pages.ts";
import { accept } from "./steps.ts";
import { exitWithUsage, flynn, PASSWORD, runStory, type Story } from "./story.ts";
import type { Visit } from "./visit.ts";

const USAGE = "[TRAFFIC_SECONDS=180] screenshots LINK FOLDER";
const folder = process.argv[3] ?? exitWithUsage(USAGE);

const APP = "storefront";
const EXAMPLES = { [APP]: "Welcome", "checkout-api": "Welcome", handbook: "Static site" };
const PATHS = ["/", "/products", "/products/42", "/cart", "/search?q=lamp"];

// The changes that the timeline shows are made in the browser, so that their authors are people.

async function createApp(visit: Visit, name: string, example: string) {
  await visit.page.goto("/new?source=example");
  await visit.page.getByRole("radio", { name: example }).check();
  await visit.field("Name").fill(name);
  await visit.page.getByRole("checkbox").setChecked(name === APP);
  await visit.button("Create and deploy").click();
  await visit.waitFor(visit.link("Open the app"));
}

async function setVariables(visit: Visit, text: string) {
  await visit.page.goto(`/apps/${APP}/settings`);
  await visit.button("Paste .env").click();
  await visit.field("Content").fill(text);
  await visit.submit();
  await visit.button("Review and deploy").click();
  await visit.submit();
}

async function createData({ admin, browser, origin, domain }: Story) {
  if ((await flynn("apps")).includes(APP)) return;

  const developer = await newVisit(browser, { baseURL: origin });
  const invitation = await flynn("user", "invite", "--json", "--team", "default", "developer@example.com");
  await accept(developer, (JSON.parse(invitation) as { url: string }).url, "developer@example.com", PASSWORD);
  for (const [name, example] of Object.entries(EXAMPLES)) await createApp(developer, name, example);

  await flynn("team", "create", "analytics");
  await flynn("team", "quota", "analytics", "memory=8GB", "jobs=10");
  await flynn("create", "--remote", "", "--team", "analytics", "reports");
  await flynn("user", "invite", "--team", "analytics", "--role", "viewer", "support@example.com");
  await flynn("token", "create", "--apps", APP, "ci");
  await flynn("-a", APP, "route", "add", "http", `shop.${domain}`);
  await flynn("-a", APP, "cron", "add", "0 3 * * *", "--", "echo", "nightly report");

  await setVariables(developer, "GREETING=Welcome\nCURRENCY=EUR\nLOG_LEVEL=info");
  await setVariables(admin, "PAYMENT_API_KEY=example");
  await admin.follow("Overview");
  await admin.field("Number of web jobs").fill("3");
  await admin.button("Scale").click();
  await admin.submit();
  await setVariables(developer, "FREE_SHIPPING_FROM=50");
  await developer.page.context().close();
}

/** Charts have one value for each minute, so longer traffic makes better pictures. */
async function sendTraffic({ admin, origin }: Story) {
  const end = Date.now() + 1000 * Number(process.env.TRAFFIC_SECONDS ?? 180);
  const tab = await admin.page.context().newPage();
  await tab.goto(origin.replace("dashboard", APP));

  const urls = [...Object.keys(EXAMPLES).map((name) => origin.replace("dashboard", name)), ...PATHS];
  while (Date.now() < end) {
    const chosen = urls.filter(() => Math.random() < 0.6 + 0.3 * Math.sin(Date.now() / 90_000));
    await tab.evaluate(
      (all) => Promise.allSettled(all.map((url) => fetch(url, { mode: "no-cors", cache: "no-store" }))),
      chosen,
    );
    await delay(300);
  }
  await tab.close();
}

async function takePictures({ admin }: Story) {
  async function save(name: string) {
    await admin.inEveryLook(async (look) => {
      await admin.page.screenshot({ path: join(folder, `${name}-${look}.png`), fullPage: true });
    });
    if (name === "overview") await admin.page.screenshot({ path: join(folder, "dashboard.png") });
  }

  await admin.page.goto("/new");
  await save("new-app");
  await forEachPage(admin, APP, save);
}

await runStory(USAGE, [createData, sendTraffic, takePictures]);
