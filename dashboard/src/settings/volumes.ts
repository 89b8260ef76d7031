// Describes volumes, and adds and removes mounts, in the same way as `flynn volume`.

import { api, bodyOf, ofApp } from "../api/client";
import type { AppSummary, Volume, VolumeMount } from "../api/types";
import { redeploy } from "../app/deploy";

const JOB_NUMBER = "flynn-controller.number";

/** Returns whether the volume exists, and keeps its files when its job stops. */
export function isStoredData({ state, delete_on_stop }: Volume): boolean {
  return state !== "destroyed" && !delete_on_stop;
}

export function isDetached({ meta, decommissioned_at }: Volume): boolean {
  return meta?.[JOB_NUMBER] === "0" || Boolean(decommissioned_at);
}

/** Returns a name such as `web.1`, or only the process type if the volume belongs to no single job. */
export function jobOf(volume: Volume): string {
  const { meta, job_type = "" } = volume;
  const number = meta?.[JOB_NUMBER];
  return number && !isDetached(volume) ? `${job_type}.${number}` : job_type;
}

function putMount(app: AppSummary, mount: VolumeMount) {
  return api.PUT("/apps/{app}/volume-mounts", { ...ofApp(app), body: mount });
}

function deleteMount(app: AppSummary, { job_type: type, path }: VolumeMount) {
  return api.DELETE("/apps/{app}/volume-mounts/{type}", { params: { path: { app: app.id, type }, query: { path } } });
}

export async function addMount(app: AppSummary, mount: VolumeMount) {
  const mounts = await bodyOf(api.GET("/apps/{app}/volume-mounts", ofApp(app)));
  if (mounts.some(({ job_type, path }) => job_type === mount.job_type && path === mount.path))
    throw new Error(`${mount.job_type} has a volume at ${mount.path} already.`);

  await putMount(app, mount);
  if (app.health === "empty") return;

  try {
    await redeploy(app, `Add the volume ${mount.path}`);
  } catch (error) {
    // The old release has got the mount too, and may fail for the same reason.
    await deleteMount(app, mount);
    await redeploy(app, "Restart");
    throw error;
  }
}

export async function removeMount(app: AppSummary, mount: VolumeMount) {
  const { job_type: type, path } = mount;
  await deleteMount(app, mount);

  try {
    await redeploy(app, `Remove the volume ${path}`, (release) => {
      if (release.meta) Reflect.deleteProperty(release.meta, `volume-size.${type}.${path}`);
      const process = release.processes?.[type];
      if (process) process.volumes = process.volumes?.filter((volume) => volume.path !== path);
    });
  } catch (error) {
    await putMount(app, mount);
    throw error;
  }
}
