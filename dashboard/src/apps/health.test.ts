import { expect, test } from "vitest";

import { describeHealth } from "./health";

test.each([
  ["healthy", 2, undefined, "Healthy"],
  ["healthy", 0, undefined, "Asleep"],
  ["starting", 0, undefined, "Starting"],
  ["healthy", 0, [], "Healthy"],
  ["healthy", 2, ["web"], "Asleep"],
  ["crashing", 0, ["web"], "Crashing"],
] as const)("a %s app with %i of 2 web jobs and the sleeping types %j is %s", (health, running, asleep, label) => {
  const processes = { web: { desired: 2, running }, worker: { desired: 1, running: 1 } };
  expect(describeHealth({ health, processes }, asleep).label).toBe(label);
});
