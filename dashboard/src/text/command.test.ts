import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";

import { flynnApp, option, shellLine } from "./command";

test.each(["", "two words", "it's", "$HOME", "`echo a`", "a;b", "*", "~", "a\nb", '"\\'])(
  "a shell reads %j back unchanged",
  (word) => {
    expect(execFileSync("sh", ["-c", shellLine("printf", "[%s]", word)], { encoding: "utf8" })).toBe(`[${word}]`);
  },
);

test("plain words stay unquoted, and empty options are left out", () => {
  expect(flynnApp({ name: "shop" }, "scale", "web=2", false, option("-r", ""))).toBe("flynn -a shop scale web=2");
});
