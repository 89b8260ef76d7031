import { flynnApp } from "../../text/command";
import type { Change } from "../../ui/ChangeList";

export type Environment = Record<string, string>;

/** The changes that are not deployed yet, by name. Null removes a variable. */
export type Draft = ReadonlyMap<string, string | null>;

export function kindOfChange(env: Environment, draft: Draft, name: string): Change["kind"] {
  if (draft.get(name) === null) return "removed";
  return Object.hasOwn(env, name) ? "changed" : "added";
}

/** Other variables keep their placeholder, for which the controller puts the real value back. */
export function applyDraft(env: Environment, draft: Draft): Environment {
  const variables = new Map(Object.entries(env));
  for (const [name, value] of draft) {
    if (value === null) variables.delete(name);
    else variables.set(name, value);
  }
  return Object.fromEntries(variables);
}

export function draftCommand(app: { name: string }, draft: Draft): string {
  const words = { set: [] as string[], unset: [] as string[] };
  for (const [name, value] of draft) {
    if (value === null) words.unset.push(name);
    else words.set.push(`${name}=${value}`);
  }
  return Object.entries(words)
    .filter(([, list]) => list.length > 0)
    .map(([verb, list]) => flynnApp(app, "env", verb, list))
    .join("\n");
}
