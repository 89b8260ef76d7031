// A person who loses access still knows what they have read. These functions find the databases concerned, and rotate them.

import { api, bodyOf } from "../api/client";
import type { Footprint } from "../api/types";
import { rotatePassword } from "../settings/databases";
import { plural } from "../text/format";
import { toast } from "../ui/toast";

/** A person in a team, in an app, or without either in the whole cluster. */
export interface Subject {
  email: string;
  team?: string;
  app?: string;
}

export function ofSubject({ email, ...query }: Subject) {
  return { params: { path: { email }, query } };
}

/** Returns each database once, also if several apps share it. */
export function exposedDatabases({ apps }: Footprint) {
  const all = apps.flatMap(({ app, databases }) => databases.map((database) => ({ ...database, app })));
  return [...new Map(all.map((database) => [database.id, database])).values()];
}

/**
 * Call this after the access has ended, or the person could read the new passwords. It reports by toasts and never
 * throws, because the removal has succeeded and its dialog disappears with the person's row.
 */
export async function rotateExposed(subject: Subject) {
  let footprint;
  try {
    // The person may have read more since the dialog opened.
    footprint = await bodyOf(api.GET("/users/{email}/footprint", ofSubject(subject)));
  } catch (error) {
    toast(`No database password was rotated. ${(error as Error).message}`, "error");
    return;
  }

  const started: string[] = [];
  const failures: string[] = [];
  for (const { app, id, name } of exposedDatabases(footprint).filter(({ can_rotate }) => can_rotate)) {
    await rotatePassword(app, id).then(
      () => started.push(app),
      (error: unknown) => failures.push(`Cannot rotate ${name} of ${app}. ${(error as Error).message}`),
    );
  }

  if (failures.length > 0) toast(failures.join(" "), "error");
  if (started.length > 0) {
    const apps = [...new Set(started)].join(", ");
    toast(`Rotating ${plural(started.length, "password")}. Follow the progress on the overview of ${apps}.`, "note");
  }
}
