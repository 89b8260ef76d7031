import type { Team } from "../api/types";
import { formatBytes } from "../text/format";

/** Returns a text such as "3 of 10", or "3" where there is no limit. */
export function describeUsage({ usage, quota }: Team, kind: keyof Team["quota"]): string {
  const format = kind === "memory_bytes" ? formatBytes : String;
  const limit = quota[kind];
  return format(usage[kind] ?? 0) + (typeof limit === "number" ? ` of ${format(limit)}` : "");
}
