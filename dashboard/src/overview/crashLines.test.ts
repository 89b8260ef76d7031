import { expect, test } from "vitest";

import { crashLines } from "./crashLines";

test("a crash in Java shows its causes instead of its stack frames", () => {
  const frames = Array<string>(90).fill("\tat shop.Main.run(Main.java:7)");
  const error = "java.lang.IllegalStateException: no pool";
  const cause = "Caused by: java.sql.SQLException: no table";

  expect(crashLines([error, ...frames, cause, ...frames, "\t... 31 more"])).toEqual([error, cause]);
});

test("a panic in Go is shown despite a long list of goroutines", () => {
  const goroutines = Array<string>(50).fill("main.serve()");

  expect(crashLines(["starting", "panic: no database", ...goroutines])[0]).toBe("panic: no database");
});
