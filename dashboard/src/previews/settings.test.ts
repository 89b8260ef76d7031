import { expect, test } from "vitest";

import { DEFAULT_SETTINGS, readSettings, settingsArguments } from "./settings";

test("forks get no data unless the box is ticked", () => {
  const form: Record<string, string> = { max: "5", days: "7", sleep: "15m", data: "unmasked", inherit: "A, B" };
  expect(readSettings((name) => form[name] ?? "")).toEqual({
    ...DEFAULT_SETTINGS,
    data: "unmasked",
    inherit: ["A", "B"],
  });
});

test("the command clears empty settings, but names no empty mask", () => {
  expect(settingsArguments(DEFAULT_SETTINGS).join(" ")).toBe(
    "max=5 days=7 sleep=15m data=empty data_for_forks=false inherit= schedules=false domain=",
  );
});

test("the command has the mask and the variables", () => {
  const words = settingsArguments({ ...DEFAULT_SETTINGS, data: "masked", mask: "bin/mask -a", inherit: ["A", "B"] });
  expect(words).toEqual(expect.arrayContaining(["mask=bin/mask -a", "inherit=A,B"]));
});
