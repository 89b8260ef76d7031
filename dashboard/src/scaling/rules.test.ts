import { expect, test } from "vitest";

import { describeRule, readRule, readSleep, ruleArguments } from "./rules";

function form(values: Record<string, string>) {
  return (name: string) => values[name] ?? "";
}

test("an ignored user agent keeps its spaces", () => {
  const sleep = readSleep(form({ after: "15m ", ignore: "/health, Better Uptime," }));
  expect(sleep).toEqual({ after: "15m", ignore: ["/health", "Better Uptime"] });
});

test("a rule omits the targets that were left empty", () => {
  expect(ruleArguments(readRule(form({ min: "1", max: "4", cpu: "70" })))).toEqual(["min=1", "max=4", "cpu=70"]);
});

test.each([
  [{ min: 1, max: 4, requests: 20, cpu: 70 }, "1 to 4 jobs, with 20 requests in flight or 70% of a core per job"],
  [{ min: 1, max: 1, queue: 100 }, "1 job, with a queue of 100 per job"],
])("the rule %j reads %s", (rule, text) => {
  expect(describeRule(rule)).toBe(text);
});
