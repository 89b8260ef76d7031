import { expect, test } from "vitest";

import { ApiError } from "./error";
import { isTeamNeeded, maxTokenDays, moveObstacles } from "./refusals";

test("a refused move lists each shared thing with its remedy", () => {
  const lines = [
    "shop shares these with apps or people outside of the team rival. End each, or ask a cluster administrator to add --force:",
    "  the route tcp:3000, with blog: flynn -a blog route remove tcp/1",
    "  the link from shop to blog: flynn -a shop unlink blog",
  ];

  expect(moveObstacles(new ApiError(409, lines.join("\n")))).toEqual([
    { description: "the route tcp:3000, with blog", remedy: "flynn -a blog route remove tcp/1" },
    { description: "the link from shop to blog", remedy: "flynn -a shop unlink blog" },
  ]);
  expect(moveObstacles(new ApiError(409, "the team has no room"))).toEqual([]);
});

test("only an app whose team was deleted needs a team", () => {
  const phrase = "the team of shop was deleted: name the team that gets the app with --team";

  expect(isTeamNeeded(new ApiError(400, phrase))).toBe(true);
  expect(isTeamNeeded(new ApiError(400, "the name is taken"))).toBe(false);
});

test("a refused token tells the longest lifetime", () => {
  const phrase = "expires_at must be within 14 days; the controller's MAX_TOKEN_DAYS sets that";

  expect(maxTokenDays(new ApiError(400, phrase))).toBe(14);
  expect(maxTokenDays(new Error("no connection"))).toBeUndefined();
});
