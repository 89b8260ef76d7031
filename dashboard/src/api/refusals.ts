// Reads the refusals to which a form reacts. The API has their details only in the message, which is written for the client.

import { ApiError } from "./error";

function phraseOf(error: unknown, status: number): string {
  return error instanceof ApiError && error.status === status ? error.phrase : "";
}

/** Returns whether an app cannot be undeleted until the person chooses a team for it. */
export function isTeamNeeded(error: unknown): boolean {
  return phraseOf(error, 400).endsWith("--team");
}

/** Returns the cluster's longest lifetime of a token, if a new token was refused for exceeding it. */
export function maxTokenDays(error: unknown): number | undefined {
  const days = /must be within (\d+) days/.exec(phraseOf(error, 400))?.[1];
  return days ? Number(days) : undefined;
}

export interface Obstacle {
  description: string;
  /** A command, or advice in words. */
  remedy: string;
}

/** Returns the things that keep an app from moving to another team. Any other error has none. */
export function moveObstacles(error: unknown): Obstacle[] {
  const [, ...lines] = phraseOf(error, 409).split("\n");
  return lines.map((line) => {
    const [description = "", ...rest] = line.trim().split(": ");
    return { description, remedy: rest.join(": ") };
  });
}

/** Returns whether a destination was refused because its backups are encrypted with another key. */
export function hasOtherBackupKey(error: unknown): boolean {
  return phraseOf(error, 400).includes("the backups at this destination have another key");
}
