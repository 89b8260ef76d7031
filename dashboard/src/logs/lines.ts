import Anser from "anser";

import type { Schemas } from "../api/types";

/** The most lines that a view keeps from following, and the most that it loads by searching. */
export const MAX_LINES = 100_000;

export interface Line {
  key: number;
  /** May contain escape sequences for colours. */
  text: string;
  time?: string;
  /** The process type with the start of the job's id, or `flynn`. */
  source?: string;
  stream?: string;
}

/** The stream of live lines omits empty fields. */
export type LogMessage = Partial<Schemas["LogLine"]> & { source?: string };

let nextKey = 0;

export function lineOfMessage({
  msg = "",
  timestamp,
  process_type = "",
  job_id = "",
  stream,
  source,
}: LogMessage): Line {
  // A job's id is its host's id followed by a UUID.
  const job = `${process_type || "run"}.${job_id.slice(-36, -32)}`;
  return { key: nextKey++, text: msg, time: timestamp, source: source === "flynn" ? source : job, stream };
}

/** Splits a build's output. Of a progress line that rewrites itself, only the last state stays. */
export function linesOfOutput(output: string): Line[] {
  if (!output) return [];
  return output
    .trimEnd()
    .split("\n")
    .map((line, key) => ({ key, text: line.split("\r").findLast(Boolean) ?? "" }));
}

/** Returns the content of a download. It has no control characters, which a terminal would act on. */
export function plainText(lines: Line[]): string {
  const rows = lines.map(({ time, source, text }) => [time, source, Anser.ansiToText(text)].filter(Boolean).join(" "));
  return rows.map((row) => `${row.replace(/(?!\t)\p{Cc}/gu, "")}\n`).join("");
}
