// Adds and deletes databases in the same steps as `flynn resource`.

import { api, bodyOf } from "../api/client";
import type { AppSummary, ResourceAttachment } from "../api/types";
import { redeploy } from "../app/deploy";

export function databaseName({ name, provider_name }: ResourceAttachment): string {
  return name || provider_name;
}

export function isShared({ resource }: Pick<ResourceAttachment, "resource">): boolean {
  return (resource.apps?.length ?? 0) > 1;
}

export async function addDatabase(app: AppSummary, provider: string, name: string) {
  await api.POST("/providers/{provider}/resources", {
    params: { path: { provider }, query: { as: name || undefined } },
    body: { apps: [app.id] },
  });

  try {
    await redeploy(app, `Attach ${name || provider}`);
  } catch (cause) {
    // Sending the form again would add a second database.
    throw new Error(
      `The database was added, but the app gets it only with its next deploy. ${(cause as Error).message}`,
      { cause },
    );
  }
}

/** Takes a database from the app, and deletes it unless another app uses it. */
export async function removeDatabase(app: AppSummary, attachment: ResourceAttachment) {
  const { provider = "", id = "" } = attachment.resource;
  const path = { provider, id, app: app.id };
  const resource = await bodyOf(api.GET("/providers/{provider}/resources/{id}", { params: { path } }));
  if (isShared({ resource }) && !isShared(attachment))
    throw new Error("Another app has begun to use this database, so it was not deleted.");

  await api.DELETE("/providers/{provider}/resources/{id}/apps/{app}", { params: { path } });
  try {
    await redeploy(app, `Detach ${databaseName(attachment)}`);
  } catch (error) {
    // The old jobs keep running, and still need their database.
    await api.PUT("/providers/{provider}/resources/{id}/apps/{app}", {
      params: { path, query: { as: attachment.name, main: attachment.is_main } },
    });
    throw error;
  }

  if (!isShared(attachment)) await api.DELETE("/providers/{provider}/resources/{id}", { params: { path } });
}
