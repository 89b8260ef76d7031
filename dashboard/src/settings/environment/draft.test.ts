import { expect, test } from "vitest";

import { applyDraft, draftCommand } from "./draft";

const draft = new Map([
  ["EMPTY", ""],
  ["OLD", null],
  ["TEXT", "a b"],
]);

test("a draft sets and removes its variables, and keeps the others", () => {
  expect(applyDraft({ KEPT: "[hidden]", OLD: "[hidden]" }, draft)).toEqual({
    KEPT: "[hidden]",
    EMPTY: "",
    TEXT: "a b",
  });
});

test("the commands tell an empty value from a removal", () => {
  expect(draftCommand({ name: "shop" }, draft)).toBe(
    "flynn -a shop env set EMPTY= 'TEXT=a b'\nflynn -a shop env unset OLD",
  );
});
