import { HardDrive, Plus, Trash2, Unlink } from "lucide-react";
import { Link } from "react-router";

import { api, ofApp, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import { useApp } from "../app/useApp";
import { volumePath } from "../shell/places";
import { flynnApp, option } from "../text/command";
import { formatBytes } from "../text/format";
import { Action } from "../ui/Action";
import { SelectField } from "../ui/Choice";
import { Field, type FormValues } from "../ui/Form";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { MetaSetting } from "./MetaSetting";
import { addMount, isDetached, isStoredData, jobOf, removeMount } from "./volumes";

export function VolumesPage() {
  const app = useApp();
  const mounts = useApi("get", "/apps/{app}/volume-mounts", ofApp(app));

  return (
    <>
      <Section title="Volumes" description="Files in a volume survive restarts and deploys." actions={<AddVolume />}>
        <Loaded query={mounts}>
          {(rows) => (
            <Table
              label="Mounts"
              rows={rows}
              rowKey={(mount) => mount.job_type + mount.path}
              empty={
                <Empty icon={HardDrive} title="No volumes added">
                  Add a volume for uploads, an SQLite database or other files that must stay.
                </Empty>
              }
              columns={{
                Path: (mount) => <code>{mount.path}</code>,
                "Process type": (mount) => mount.job_type,
                Size: (mount) => (mount.size_bytes ? formatBytes(mount.size_bytes) : "No limit"),
              }}
              actions={(mount) => (
                <Action
                  icon={Unlink}
                  disabledReason={whyNot(app, "deploy")}
                  title={`Unmount ${mount.path}`}
                  description={`The ${mount.job_type} jobs restart without this volume. Its files stay until you delete them.`}
                  submitLabel="Unmount"
                  isDestructive
                  command={() => flynnApp(app, "volume", "remove", mount.job_type, mount.path)}
                  run={() => removeMount(app, mount)}
                  success={`Unmounted ${mount.path}.`}
                />
              )}
            />
          )}
        </Loaded>
      </Section>
      <StoredData />
      <SharedVolumes metaKey="release.volume" borrower="the release command" />
      <SharedVolumes metaKey="cron.volume" borrower="scheduled jobs" />
    </>
  );
}

function AddVolume() {
  const app = useApp();
  const types = Object.keys(app.processes);

  function add(value: FormValues) {
    return addMount(app, {
      job_type: value("type"),
      path: value("path").replace(/\/+$/, ""),
      size_bytes: Number(value("size")) * 2 ** 30,
    });
  }

  return (
    <Action
      label="Add volume"
      icon={Plus}
      disabledReason={whyNot(app, "deploy")}
      title="Add a volume"
      description="Each job gets a volume of its own, and then stays on that volume's host. Deploys pause such a job briefly."
      submitLabel="Add volume"
      command={(value) =>
        flynnApp(
          app,
          "volume",
          "add",
          value("type"),
          value("path"),
          option("--size", value("size") && `${value("size")}GB`),
        )
      }
      run={add}
      success="Added the volume."
    >
      <div className="field-row">
        <Field name="path" label="Path" placeholder="/data" autoFocus />
        <Field
          name="size"
          label="Size in GB"
          inputMode="numeric"
          isRequired={false}
          validate={(size) => (/^([1-9]\d*)?$/.test(size) ? null : "Enter a whole number.")}
        />
      </div>
      <SelectField name="type" label="Process type" options={types.length > 0 ? types : ["web"]} defaultValue="web" />
    </Action>
  );
}

function SharedVolumes({ metaKey, borrower }: { metaKey: string; borrower: string }) {
  return (
    <MetaSetting
      metaKey={metaKey}
      title={`Volumes of ${borrower}`}
      description={`Let ${borrower} use the volumes of a job. That job keeps running meanwhile.`}
      format={(job) => (job ? `Shared with ${job}` : "None")}
    >
      {(job) => (
        <Field
          name="value"
          label="Job"
          autoFocus
          isRequired={false}
          defaultValue={job}
          hint="Name a job that has a volume, or leave the field empty to mount none."
          validate={(name) => (/^(\S+\.[1-9]\d*)?$/.test(name) ? null : "Enter the name of a job, such as web.1.")}
        />
      )}
    </MetaSetting>
  );
}

function StoredData() {
  const app = useApp();
  const volumes = useApi("get", "/apps/{app}/volumes", ofApp(app), {
    select: (all) => all.filter(isStoredData),
  });
  if (volumes.isPending || volumes.data?.length === 0) return null;

  return (
    <Section
      title="Stored data"
      description={
        <>
          Use <code>flynn volume</code> to resize these volumes, or to take and restore snapshots.
        </>
      }
    >
      <Loaded query={volumes}>
        {(rows) => (
          <Table
            label="Stored data"
            rows={rows}
            rowKey={(volume) => volume.id}
            columns={{
              Volume: (volume) => (
                <Detailed detail={volume.id}>
                  <Link to={volumePath(app, volume.id)}>
                    <code>{volume.path}</code>
                  </Link>
                </Detailed>
              ),
              Job: (volume) => (isDetached(volume) ? "Detached" : jobOf(volume)),
              Host: (volume) => volume.host_id,
              Created: (volume) => <Time value={volume.created_at} />,
            }}
            actions={({ id, path = "" }) => (
              <Action
                icon={Trash2}
                disabledReason={whyNot(app, "delete")}
                title={`Delete the data of ${path}`}
                description={`All files and snapshots of the volume ${id} are deleted for good. A volume that a job uses cannot be deleted.`}
                submitLabel="Delete data"
                isDestructive
                confirmation={app.name}
                command={() => flynnApp(app, "volume", "delete", id)}
                run={() => api.DELETE("/apps/{app}/volumes/{id}", { params: { path: { app: app.id, id } } })}
                success="Deleted the volume."
              />
            )}
          />
        )}
      </Loaded>
    </Section>
  );
}
