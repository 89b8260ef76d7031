// Builds the request for a plan, and the command that does the same.

import type { PlanRequest } from "../../api/types";
import { flynn, option } from "../../text/command";

/** The controller chooses the format by the file's name. Only TOML begins with a table or with `key =`. */
function fileNameOf(text: string): string {
  const firstLine = text.split("\n").find((line) => /^\s*[^\s#]/.test(line)) ?? "";
  return /^\s*(\[|[\w.$"'-]+\s*=)/.test(firstLine) ? "flynn.toml" : "compose.yaml";
}

export function pastedFile(text: string): Pick<PlanRequest, "files" | "tree"> {
  const name = fileNameOf(text);
  // btoa takes one character for each byte.
  const base64 = btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
  return { files: [name], tree: { is_complete: true, entries: { [name]: { kind: "file", base64 } } } };
}

export function applyCommand({ template, files = [], project, team, env = {}, approve = [] }: PlanRequest): string {
  const options = [
    ...files.flatMap((file) => ["-f", file]),
    ...option("-p", project),
    ...option("--team", team),
    ...Object.entries(env).flatMap(([name, value]) => ["--set", `${name}=${value}`]),
    ...approve.flatMap((id) => ["--approve", id]),
  ];
  return template ? flynn("template", "install", options, template) : flynn("apply", options);
}
