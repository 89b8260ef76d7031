// Measures the dashboard for script/bench, and prints the samples as one JSON object. The cluster needs the app
// `chatty` with more than 100,000 log lines in the last hour, and the app `settings` with 500 variables.

import type { Locator } from "playwright-core";

import { newVisit } from "./chromium.ts";
import { runStory, type Story, waitUntil } from "./story.ts";

const LOG_LINES = 100_000;
const SCROLL_FRAMES = 300;
const ROUNDS = 5;

/** The address of each link to click, and an element that shows that its page has data. */
const ROUND_TRIP = [
  ["/apps/settings", ".timeline"],
  ["/apps/settings/releases", "[aria-label=Releases] td"],
  ["/apps/settings/metrics", ".chart canvas, .chart-empty"],
  ["/apps/settings/settings", ".variable"],
  ["/people", "[aria-label=People] td"],
  ["/", ".app-name"],
] as const;

const samples = {
  first_load_bytes: [] as number[],
  navigation_ms: [] as number[],
  log_scroll_frame_ms: [] as number[],
  log_typing_ms: [] as number[],
  variables_typing_ms: [] as number[],
};

/** Counts the compressed files that the list of apps needs, font included, but neither API data nor prefetched pages. */
async function loadWithAnEmptyCache({ admin, browser, origin }: Story) {
  const visit = await newVisit(browser, { storageState: await admin.page.context().storageState() });
  await visit.page.goto(origin);
  await visit.waitFor(visit.page.locator(".app-name"));

  samples.first_load_bytes.push(
    await visit.page.evaluate(async () => {
      await document.fonts.ready;
      const prefetchStart = performance.getEntriesByName("prefetch")[0]?.startTime ?? Infinity;
      const files = performance
        .getEntries()
        .filter((entry) => entry instanceof PerformanceResourceTiming)
        .filter(
          ({ name, startTime }) =>
            !/\/(api|auth)\//.test(name) && (startTime < prefetchStart || name.endsWith(".woff2")),
        );
      return files.reduce((sum, file) => sum + file.encodedBodySize, 0);
    }),
  );
  await visit.page.context().close();
}

/** Measures from the click to the painted data. The first round has no cached data. */
async function moveBetweenPages({ admin }: Story) {
  await admin.follow("Apps");
  await waitUntil("all pages are prefetched", () =>
    admin.page.evaluate(() => performance.getEntriesByName("prefetched").length > 0),
  );

  for (let round = 0; round < ROUNDS; round++) {
    await admin.page.getByRole("searchbox").fill("settings");
    await admin.page.waitForURL(/q=settings/);

    for (const [path, content] of ROUND_TRIP) {
      const link = admin.page.locator(`a[href="${path}"]`).first();
      samples.navigation_ms.push(
        await link.evaluate(async (element: HTMLElement, selector) => {
          const start = performance.now();
          element.click();
          do {
            await new Promise(requestAnimationFrame);
            if (performance.now() - start > 60_000) throw new Error(`${selector} does not appear`);
          } while (!document.querySelector(selector));
          // A task that is queued during a frame runs after that frame is painted.
          await new Promise((resolve) => setTimeout(resolve));
          return performance.now() - start;
        }, content),
      );
      await admin.waitUntilLoaded();
    }
  }
}

/** Returns the time from each key press to the next painted frame. */
async function measureTyping(field: Locator, text: string): Promise<number[]> {
  const delays = await field.evaluateHandle((element) => {
    const results: Promise<number>[] = [];
    element.addEventListener("keydown", ({ timeStamp }) => {
      results.push(
        new Promise((resolve) => requestAnimationFrame(() => setTimeout(() => resolve(performance.now() - timeStamp)))),
      );
    });
    return results;
  });
  await field.pressSequentially(text, { delay: 120 });
  return delays.evaluate((results) => Promise.all(results));
}

async function scrollAndSearchALongLog({ admin }: Story) {
  await admin.page.goto("/apps/chatty/logs?range=24h");
  const countLines = async () => Number((await admin.page.getByText(/^[\d,]+ lines?$/).innerText()).replace(/\D/g, ""));
  await admin.waitFor(admin.page.locator(".log-line"));

  for (let count = await countLines(); count < LOG_LINES; count = await countLines()) {
    await admin.button("Load older").click();
    await waitUntil("older lines appear", async () => (await countLines()) > count);
  }

  samples.log_scroll_frame_ms = await admin.page.getByRole("log", { name: "Log" }).evaluate(async (log, frames) => {
    const durations = [];
    let previous = await new Promise(requestAnimationFrame);
    for (let frame = 1; frame <= frames; frame++) {
      // A fast mouse wheel, and now and then a jump with the scroll bar.
      log.scrollTop -= frame % 30 === 0 ? log.scrollHeight / 12 : 120;
      const now = await new Promise(requestAnimationFrame);
      durations.push(now - previous);
      previous = now;
    }
    return durations;
  }, SCROLL_FRAMES);
  samples.log_typing_ms = await measureTyping(admin.page.getByRole("searchbox"), "connection refused by peer");
}

async function searchAndEditManyVariables({ admin }: Story) {
  await admin.page.goto("/apps/settings/settings");
  const name = await admin.page.locator(".variable code").first().innerText();
  await admin.button(`Edit ${name}`).click();
  samples.variables_typing_ms = await measureTyping(admin.field("Value"), "a new value to type");
  await admin.button("Cancel").click();
  samples.variables_typing_ms.push(...(await measureTyping(admin.page.getByRole("searchbox"), name)));
}

await runStory("measure LINK", [
  loadWithAnEmptyCache,
  moveBetweenPages,
  scrollAndSearchALongLog,
  searchAndEditManyVariables,
]);
if (!process.exitCode)
  console.log(
    JSON.stringify(samples, (_key, value: unknown) => (typeof value === "number" ? Number(value.toFixed(1)) : value)),
  );
