// Joins an app's databases and volumes with their copies. The API calls both of them items.

import type { BackupCopy, ResourceAttachment, SavedVolume, Schemas, Volume } from "../../api/types";
import { databaseName, ENGINES } from "../databases";
import { isDetached, isStoredData, jobOf } from "../volumes";

interface ItemBase {
  id: string;
  name: string;
  /** Newest first. */
  copies: BackupCopy[];
}

export interface DatabaseItem extends ItemBase {
  kind: "database";
  attachment: ResourceAttachment;
}

export interface VolumeItem extends ItemBase {
  kind: "volume";
  state: "attached" | "detached" | "deleted";
  /** A deleted volume has no host. */
  host: string | undefined;
  /** The path and the job that the volume had in each backup, by the backup's id. */
  saved: Map<string, SavedVolume>;
}

export type Item = DatabaseItem | VolumeItem;

export interface ItemSources {
  attachments: ResourceAttachment[];
  volumes: Volume[];
  copies: BackupCopy[];
  backups: Schemas["AppBackup"][];
}

/** Returns the databases, the present volumes, and then the deleted volumes that still have copies. */
export function listItems(sources: ItemSources): Item[] {
  const databases = sources.attachments.filter(({ provider_name }) => provider_name in ENGINES);
  const volumeIds = new Set([
    ...sources.volumes.filter(isStoredData).map(({ id }) => id),
    ...sources.copies.filter(({ kind }) => kind === "volume").map(({ item }) => item),
  ]);

  return [
    ...databases.map((attachment) => databaseItem(attachment, sources)),
    ...[...volumeIds].map((id) => volumeItem(id, sources)),
  ];
}

export function lastGoodCopy({ copies }: Item): BackupCopy | undefined {
  return copies.find(({ state }) => state === "good");
}

function databaseItem(attachment: ResourceAttachment, sources: ItemSources): DatabaseItem {
  const id = attachment.resource.id ?? "";
  const copies = sources.copies.filter(({ item }) => item === id);
  return { kind: "database", id, name: databaseName(attachment), copies, attachment };
}

function volumeItem(id: string, sources: ItemSources): VolumeItem {
  const saved = new Map<string, SavedVolume>();
  for (const backup of sources.backups) {
    const volume = backup.volumes.find((other) => other.id === id);
    if (volume) saved.set(backup.id, volume);
  }

  const record = sources.volumes.find((volume) => volume.id === id);
  const present = record?.state === "destroyed" ? undefined : record;
  const state = !present ? "deleted" : isDetached(present) ? "detached" : "attached";

  // People know a volume that has no job any more by the job of its newest copy.
  const [newest] = saved.values();
  let name = record ? `${record.path ?? ""} of ${jobOf(record)}` : id;
  if (newest && state !== "attached") name = `${newest.path} of ${newest.job_type}.${newest.number}`;

  const copies = sources.copies.filter(({ item }) => item === id);
  return { kind: "volume", id, name, copies, state, host: present?.host_id, saved };
}
