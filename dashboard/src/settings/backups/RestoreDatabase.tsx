import { History } from "lucide-react";
import { useState } from "react";

import { api, bodyOf, ofApp, useApi } from "../../api/client";
import { whyNot } from "../../api/permissions";
import type { Operation, ResourceAttachment } from "../../api/types";
import { useApp } from "../../app/useApp";
import { flynnApp, option } from "../../text/command";
import { formatDateTime } from "../../text/format";
import { Action } from "../../ui/Action";
import { Check, SelectField } from "../../ui/Choice";
import { Field, type FormValues } from "../../ui/Form";
import { addDatabase, databaseName, describeServer, isShared, whyNotChange } from "../databases";

/** The field has the browser's local time. */
function timeOf(value: FormValues): string | undefined {
  const time = new Date(value("at"));
  return Number.isNaN(time.getTime()) ? undefined : time.toISOString();
}

export function RestoreDatabase({ attachment, label }: { attachment: ResourceAttachment; label?: string }) {
  const app = useApp();
  const id = attachment.resource.id ?? "";
  const isDedicated = describeServer(attachment).endsWith("dedicated");

  async function restore(value: FormValues): Promise<Operation | undefined> {
    const at = timeOf(value);
    const body = {
      dedicated: isDedicated || Boolean(value("dedicated")),
      ...(at ? { at } : { backup: value("backup") || "latest" }),
    };

    if (value("replace")) {
      const params = { path: { app: app.id, id } };
      return bodyOf(api.POST("/apps/{app}/resources/{id}/restore", { params, body }));
    }
    await addDatabase(app, attachment.provider_name, value("name"), { ...body, copy_of: id });
    return undefined;
  }

  return (
    <Action
      label={label}
      icon={History}
      disabledReason={whyNotChange(app) ?? whyNot(app, "manage")}
      title={`Restore ${databaseName(attachment)}`}
      description="Flynn loads a copy beside the live database, and then restarts the app. The live database keeps its data."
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
          Boolean(value("replace")) && "--replace",
          Boolean(value("dedicated")) && "--dedicated",
        )
      }
      run={restore}
      success="The cluster has accepted the restore."
      showResult={(operation) =>
        operation && <p>The restore has started. The app’s overview shows its progress, and lets you cancel it.</p>
      }
    >
      <SourceFields id={id} />
      <TargetFields canReplace={!isShared(attachment)} />
      {!isDedicated && (
        <Check name="dedicated" label="Use a new, dedicated server" hint="Choose this if the present server is lost." />
      )}
    </Action>
  );
}

function TargetFields({ canReplace }: { canReplace: boolean }) {
  const [replaces, setReplaces] = useState(false);

  return (
    <>
      {canReplace && (
        <Check
          name="replace"
          label="Switch the app to the copy"
          hint="This stops the app’s one-off jobs. If the app does not start on the copy, Flynn switches back."
          checked={replaces}
          onChange={(event) => setReplaces(event.target.checked)}
        />
      )}
      {!replaces && <Field name="name" label="Name of the copy" defaultValue="RESTORED" />}
    </>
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
