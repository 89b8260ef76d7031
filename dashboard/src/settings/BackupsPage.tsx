import { Archive, History } from "lucide-react";

import { api, bodyOf, ofApp, POLL, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { ResourceAttachment, Schemas } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { capitalize, formatBytes, formatDateTime } from "../text/format";
import { Action } from "../ui/Action";
import { Status } from "../ui/Badge";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { databaseName, ENGINES } from "./databases";
import { RestoreDatabase } from "./RestoreDatabase";

type Copy = Schemas["BackupCopy"];
type SavedVolume = Schemas["SavedVolume"];

const TONES = {
  writing: "busy",
  stored: "warning",
  good: "success",
  unproven: "warning",
  failed: "error",
  missing: "error",
} as const;

const COLUMNS = {
  Started: ({ backup, created_at }: Copy) => (
    <Detailed detail={backup}>
      <Time value={created_at} />
    </Detailed>
  ),
  State: ({ state, error, left_out: leftOut }: Copy) => (
    <Detailed detail={capitalize(error) || leftOut.map((text) => `Lacks ${text}.`).join(" ")}>
      <Status tone={TONES[state]}>{capitalize(state)}</Status>
    </Detailed>
  ),
  Size: ({ size_bytes: bytes }: Copy) => (bytes ? formatBytes(bytes) : "–"),
};

export function BackupsPage() {
  const app = useApp();
  const copies = useApi("get", "/apps/{app}/backup-copies", ofApp(app), POLL);
  const attachments = useApi("get", "/apps/{app}/attachments", ofApp(app)).data ?? [];
  const backups = useApi("get", "/apps/{app}/backups", ofApp(app), POLL).data ?? [];

  const databases = attachments.filter(({ provider_name }) => provider_name in ENGINES);
  const volumes = new Map(backups.flatMap((backup) => backup.volumes).map((volume) => [volume.id, volume]));

  return (
    <Loaded query={copies}>
      {(all) => (
        <>
          {all.length === 0 && databases.length === 0 && (
            <Section title="Backups" description="The cluster saves each database and volume on its own.">
              <Empty icon={Archive} title="No copies">
                The copies of this app’s databases and volumes appear here after the next backup.
              </Empty>
            </Section>
          )}
          {databases.map((attachment) => (
            <DatabaseCopies
              key={attachment.resource.id}
              attachment={attachment}
              copies={all.filter(({ item }) => item === attachment.resource.id)}
            />
          ))}
          {[...new Set(all.filter(({ kind }) => kind === "volume").map(({ item }) => item))].map((id) => (
            <VolumeCopies key={id} id={id} volume={volumes.get(id)} copies={all.filter(({ item }) => item === id)} />
          ))}
        </>
      )}
    </Loaded>
  );
}

function DatabaseCopies({ attachment, copies }: { attachment: ResourceAttachment; copies: Copy[] }) {
  const app = useApp();
  const path = { app: app.id, id: attachment.resource.id ?? "" };
  const ranges = useApi("get", "/apps/{app}/resources/{id}/restorable-times", { params: { path } }, POLL).data ?? [];
  const times = ranges.map(({ from, to }) => `from ${formatDateTime(from)} to ${formatDateTime(to)}`).join(", and ");
  const gaps = useApi("get", "/apps/{app}/resources/{id}/archive-gaps", { params: { path } }, POLL).data ?? [];
  const name = databaseName(attachment);

  return (
    <Section
      title={`Database ${name}`}
      description={times ? `It can also go back to any second ${times}.` : "It can go back to each of these copies."}
      actions={<RestoreDatabase attachment={attachment} />}
    >
      {gaps.map(({ from, to, reason }) => (
        <p key={from} className="muted">
          The log has a gap from {formatDateTime(from)} to {to ? formatDateTime(to) : "the next full copy"}: {reason}.
        </p>
      ))}
      <Table
        label={`Copies of ${name}`}
        rows={copies}
        rowKey={({ backup }) => backup}
        empty={<p className="muted">No backup has this database yet.</p>}
        columns={COLUMNS}
      />
    </Section>
  );
}

/** `volume` is missing if no copy of the volume has any data. */
function VolumeCopies({ id, volume, copies }: { id: string; volume: SavedVolume | undefined; copies: Copy[] }) {
  return (
    <Section
      title={volume ? `Volume ${volume.path} of ${volume.job_type}.${String(volume.number)}` : "Volume"}
      description={`These are the copies of the volume ${id}.`}
    >
      <Table
        label={`Copies of the volume ${id}`}
        rows={copies}
        rowKey={({ backup }) => backup}
        columns={COLUMNS}
        actions={(copy) =>
          volume &&
          ["good", "stored", "unproven"].includes(copy.state) && <RestoreVolume volume={volume} backup={copy.backup} />
        }
      />
    </Section>
  );
}

function RestoreVolume({ volume, backup }: { volume: SavedVolume; backup: string }) {
  const app = useApp();

  async function restore() {
    const path = { app: app.id, backup, id: volume.id };
    const { id } = await bodyOf(api.POST("/apps/{app}/backups/{backup}/volumes/{id}/copy", { params: { path } }));
    await api.PUT("/apps/{app}/volumes/{id}/number/{number}", {
      params: { path: { app: app.id, id, number: String(volume.number) } },
    });
  }

  return (
    <Action
      icon={History}
      disabledReason={whyNot(app, "manage") ?? whyNot(app, "deploy")}
      title={`Restore ${volume.path} from ${backup}`}
      description="The job restarts on a new volume with these files. Its present volume is detached, and keeps its data."
      submitLabel="Restore the files"
      command={() => flynnApp(app, "volume", "restore", "--backup", backup, "--replace", volume.id)}
      run={restore}
      success={`Restored ${volume.path}.`}
    />
  );
}
