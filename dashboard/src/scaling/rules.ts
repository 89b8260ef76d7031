// Reads the forms for sleep and autoscaling, and describes their settings.

import type { Autoscale, Sleep } from "../api/types";
import { plural } from "../text/format";
import type { FormValues } from "../ui/Form";

const TARGETS = ["requests", "cpu", "queue"] as const;

export function readSleep(value: FormValues): Sleep {
  // A user agent may contain spaces, so only commas separate the entries.
  const entries = value("ignore").split(",");
  return { after: value("after").trim(), ignore: entries.map((entry) => entry.trim()).filter(Boolean) };
}

export function readRule(value: FormValues): Autoscale {
  const rule: Autoscale = { min: Number(value("min")), max: Number(value("max")) };
  for (const target of TARGETS) {
    if (value(target)) rule[target] = Number(value(target));
  }
  return rule;
}

/** Returns the arguments of `flynn autoscale set`. */
export function ruleArguments(rule: Autoscale): string[] {
  return Object.entries(rule).map(([name, value]) => `${name}=${String(value)}`);
}

export function describeRule({ min, max, requests, cpu, queue }: Autoscale): string {
  const targets = [];
  if (requests) targets.push(`${plural(requests, "request")} in flight`);
  if (cpu) targets.push(`${cpu}% of a core`);
  if (queue) targets.push(`a queue of ${queue}`);

  const range = min === max ? plural(max, "job") : `${min} to ${max} jobs`;
  return `${range}, with ${targets.join(" or ")} per job`;
}
