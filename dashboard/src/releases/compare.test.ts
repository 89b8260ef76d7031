import { expect, test } from "vitest";

import { compareReleases } from "./compare";

test("a comparison names code, commands and variables, and omits what stayed", () => {
  const before = { artifacts: ["1"], env: { OLD: "", KEPT: "" }, processes: { web: { args: ["a"] }, worker: {} } };
  const after = { artifacts: ["2"], env: { KEPT: "", NEW: "" }, processes: { web: { args: ["b"] }, worker: {} } };

  expect(compareReleases(before, after)).toEqual([
    { kind: "changed", text: "Code" },
    { kind: "changed", text: "Command of web: a → b" },
    { kind: "removed", text: "Variable OLD" },
    { kind: "added", text: "Variable NEW" },
  ]);
});
