import { expect, test } from "vitest";

import { pastedFile } from "./request";

test.each([
  ["services:\n  web:\n    command: |\n      a=b", "compose.yaml"],
  ["# a = b\n---\nname: shop", "compose.yaml"],
  ['# The shop\n\nname = "shop"', "flynn.toml"],
  ["[apps.web]", "flynn.toml"],
])("%j is sent as %s", (text, name) => {
  expect(pastedFile(text).files).toEqual([name]);
});

test("a pasted file is sent in UTF-8", () => {
  const text = "name: Grüße 🌍";
  expect(pastedFile(text).tree?.entries?.["compose.yaml"]?.base64).toBe(Buffer.from(text).toString("base64"));
});
