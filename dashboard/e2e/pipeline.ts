// The steps of first-hour for promotion, sleep, autoscaling and previews. They need the running app `hello`.

import assert from "node:assert/strict";

import { flynn, type Story } from "./story.ts";

const APP = "live";

async function promoteTheBuild({ admin }: Story) {
  await admin.call("POST", "/apps?team=default", { name: APP });
  await flynn("-a", APP, "deployment", "min-uptime", "0");

  await admin.page.goto(`/apps/${APP}/releases`);
  await admin.button("Promote a build").click();
  await admin.dialog.getByRole("combobox", { name: "Source app" }).selectOption("hello");
  await admin.check("promotion", admin.dialog.getByText(/hello has variables that live lacks: .*GREETING/));
  await admin.submit();

  await admin.waitFor(admin.page.getByRole("region", { name: "Operations" }).getByText("Succeeded"));
  await admin.waitFor(admin.row("Code promoted from hello"));
}

async function letTheAppSleep({ admin }: Story) {
  await admin.follow("Overview");
  await admin.button("Let the app sleep").click();
  await admin.field("Idle time").fill("1s");
  await admin.submit();
  await admin.waitFor(admin.page.getByRole("status", { name: "Health" }).getByText("Asleep"));

  await admin.follow("Apps");
  await admin.waitFor(admin.page.locator(".app-row", { has: admin.link(APP) }).getByText("Asleep"));
}

async function wakeTheAppAndAutoscaleIt({ admin }: Story) {
  await admin.follow(APP);
  await admin.button("Turn sleep off").click();
  await admin.submit();

  await admin.button("Autoscale web").click();
  await admin.field("Minimum jobs").fill("2");
  await admin.field("Maximum jobs").fill("3");
  await admin.field("Requests in flight").fill("20");
  await admin.submit();
}

async function turnPreviewsOn({ admin, domain }: Story) {
  // Nothing is fetched from here: the app never gets a seed, so no preview gets as far as its build.
  const repository = `hello.${domain}/team/live`;
  await flynn("-a", APP, "repository", "connect", `https://${repository}.git`);
  await admin.follow("Previews");
  await admin.button("Turn previews on").click();
  await admin.dialog.getByRole("combobox", { name: "Databases" }).selectOption("masked");
  await admin.field("Masking command").fill("false");
  await admin.check("preview-settings", admin.dialog);
  await admin.submit();

  await admin.button("Set token").click();
  await admin.field("Token").fill("only-for-tests");
  await admin.submit();
  await admin.waitFor(admin.link(repository));
}

async function createAndDeleteAPreview({ admin }: Story) {
  await admin.button("Create preview").click();
  await admin.field("Branch").fill("new-cart");
  await admin.submit();
  await admin.check("preview-list", admin.row("new-cart").getByText("in 7 days"));

  await admin.button("Delete the preview new-cart").click();
  await admin.submit();
  await admin.button("Delete the preview new-cart").waitFor({ state: "detached" });
}

async function readWhyTheAppHasScaled({ admin }: Story) {
  await admin.follow("Overview");
  const timeline = admin.page.getByRole("region", { name: "Timeline" });
  await admin.waitFor(timeline.getByText(/Scale web from 1 to 2: \w/));
}

async function countTheJobsInTheChart({ admin }: Story) {
  await admin.follow("Apps", "hello", "Metrics");
  await admin.waitFor(admin.page.getByRole("img", { name: "Chart of Jobs" }));
  await admin.button("Show Jobs as a table").click();

  const counts = await admin.page.getByRole("group", { name: "Values of Jobs" }).locator("td + td").allInnerTexts();
  assert.ok(
    counts.some((count) => Number(count) > 0),
    `the chart has no jobs: ${counts.join(" ")}`,
  );
}

export const PIPELINE = [
  promoteTheBuild,
  letTheAppSleep,
  wakeTheAppAndAutoscaleIt,
  turnPreviewsOn,
  createAndDeleteAPreview,
  readWhyTheAppHasScaled,
  countTheJobsInTheChart,
];
