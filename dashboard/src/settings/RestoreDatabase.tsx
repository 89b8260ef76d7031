import { History } from "lucide-react";
import { useState } from "react";

import { ofApp, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { ResourceAttachment } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp, option } from "../text/command";
import { formatDateTime } from "../text/format";
import { Action } from "../ui/Action";
import { SelectField } from "../ui/Choice";
import { Field, type FormValues } from "../ui/Form";
import { addDatabase, databaseName, describeServer, whyNotChange } from "./databases";

/** The field has the browser's local time. */
function timeOf(value: FormValues): string | undefined {
  const time = new Date(value("at"));
  return Number.isNaN(time.getTime()) ? undefined : time.toISOString();
}

export function RestoreDatabase({ attachment }: { attachment: ResourceAttachment }) {
  const app = useApp();
  const id = attachment.resource.id ?? "";
  const dedicated = describeServer(attachment).endsWith("dedicated");

  return (
    <Action
      icon={History}
      disabledReason={whyNotChange(app) ?? whyNot(app, "manage")}
      title={`Restore ${databaseName(attachment)}`}
      description="Flynn makes a copy beside the live database, and restarts the app with the variables of both."
      submitLabel="Restore a copy"
      command={(value) =>
        flynnApp(
          app,
          "resource",
          "restore",
          id,
          option("--at", timeOf(value)),
          option("--backup", value("backup")),
          option("--as", value("name")),
        )
      }
      run={(value) => {
        const at = timeOf(value);
        return addDatabase(app, attachment.provider_name, value("name"), {
          dedicated,
          copy_of: id,
          ...(at ? { at } : { backup: value("backup") || "latest" }),
        });
      }}
      success="Restored a copy."
    >
      <SourceFields id={id} />
      <Field name="name" label="Name of the copy" defaultValue="RESTORED" />
    </Action>
  );
}

function SourceFields({ id }: { id: string }) {
  const app = useApp();
  const backups = useApi("get", "/apps/{app}/backups", ofApp(app)).data ?? [];
  const ranges =
    useApi("get", "/apps/{app}/resources/{id}/restorable-times", { params: { path: { app: app.id, id } } }).data ?? [];
  const [choice, setChoice] = useState<string>();

  const options = backups
    .filter(({ resources }) => resources.includes(id))
    .map((backup): [string, string] => [
      backup.id,
      `The ${backup.state} backup of ${formatDateTime(backup.created_at)}`,
    ]);
  if (ranges.length > 0) options.unshift(["", "A time"]);
  const source = choice ?? options[0]?.[0];
  if (source === undefined) return <p className="muted">No backup has this database yet.</p>;

  return (
    <>
      <SelectField
        name="backup"
        label="Restore from"
        options={options}
        value={source}
        onChange={(event) => setChoice(event.target.value)}
      />
      {source === "" && (
        <Field
          name="at"
          label="Time"
          type="datetime-local"
          hint={ranges.map(({ from, to }) => `${formatDateTime(from)} to ${formatDateTime(to)}`).join("; ")}
        />
      )}
    </>
  );
}
