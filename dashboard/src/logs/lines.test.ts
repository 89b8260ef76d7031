import { expect, test } from "vitest";

import { linesOfOutput, plainText } from "./lines";

test("a progress line shows its last state", () => {
  expect(linesOfOutput("10%\r100%\r\n\ndone\n").map(({ text }) => text)).toEqual(["100%", "", "done"]);
});

test("a download keeps markup and tabs, but no control characters", () => {
  expect(plainText([{ key: 0, source: "web", text: "\x1b[31m<b>\x1b[0m\ta\x07\x1b" }])).toBe("web <b>\ta\n");
});
