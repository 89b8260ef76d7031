import { expect, test } from "vitest";

import { findPlaces } from "./findPlaces";

test.each([
  ["shop", "/apps/shop"],
  ["logs shop", "/apps/shop/logs"],
  ["cron", "/apps/old-shop/settings/schedules"],
  ["AUDIT", "/audit"],
  ["nowhere", undefined],
])("in the app old-shop, %j leads to %s", (search, path) => {
  expect(findPlaces(search, ["old-shop", "shop"], [], "old-shop")[0]?.path).toBe(path);
});
