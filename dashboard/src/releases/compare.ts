import type { Release, Schemas } from "../api/types";
import { formatBytes } from "../text/format";
import type { Change } from "../ui/ChangeList";

function describeProcess(process: Schemas["ProcessType"]): Record<string, string | undefined> {
  const memory = process.resources?.memory?.limit;
  return {
    Command: process.args?.join(" "),
    Memory: memory ? formatBytes(memory) : undefined,
    "CPU limit": process.resources?.cpu?.limit?.toString(),
    Ports: process.ports?.map(({ port }) => port).join(", "),
    Volumes: process.volumes?.map(({ path }) => path).join(", "),
    Variables: process.env && Object.keys(process.env).join(", "),
  };
}

function compareNames(noun: string, before: object = {}, after: object = {}): Change[] {
  const changes: Change[] = [];
  for (const name of Object.keys({ ...before, ...after })) {
    if (!Object.hasOwn(before, name)) changes.push({ kind: "added", text: `${noun} ${name}` });
    if (!Object.hasOwn(after, name)) changes.push({ kind: "removed", text: `${noun} ${name}` });
  }
  return changes;
}

/** Lists what differs between two releases. The values of variables are hidden, so it cannot compare them. */
export function compareReleases(before: Release, after: Release): Change[] {
  const changes: Change[] = [];
  if (before.artifacts?.join() !== after.artifacts?.join()) {
    const kind = before.artifacts ? "changed" : "added";
    changes.push({ kind: after.artifacts ? kind : "removed", text: "Code" });
  }
  changes.push(...compareNames("Process type", before.processes, after.processes));

  for (const [type, process] of Object.entries(after.processes ?? {})) {
    const previous = before.processes?.[type];
    if (!previous) continue;

    const old = describeProcess(previous);
    for (const [name, value] of Object.entries(describeProcess(process))) {
      if (value !== old[name])
        changes.push({ kind: "changed", text: `${name} of ${type}: ${old[name] ?? "none"} → ${value ?? "none"}` });
    }
  }
  return [...changes, ...compareNames("Variable", before.env, after.env)];
}
