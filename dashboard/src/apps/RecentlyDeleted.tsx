import { Trash2 } from "lucide-react";

import { api, POLL_SLOWLY, useApi } from "../api/client";
import type { AppSummary, Schemas } from "../api/types";
import { redeploy } from "../app/deploy";
import { flynn, option } from "../text/command";
import { capitalize } from "../text/format";
import { Action } from "../ui/Action";
import { Field } from "../ui/Form";
import { Section } from "../ui/Page";
import { Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { toast } from "../ui/toast";

type Deleted = Schemas["DeletedObject"];

function nameOf({ kind, app }: Deleted): string {
  return kind === "app" ? app : `${kind} of ${app}`;
}

/** Lists the deleted apps, or the deleted databases of one app. */
export function RecentlyDeleted({ app }: { app?: AppSummary }) {
  const all = useApi("get", "/deleted", undefined, POLL_SLOWLY).data ?? [];
  const rows = all.filter((row) => (app ? row.kind !== "app" && row.app === app.name : row.kind === "app"));
  if (rows.length === 0) return null;

  return (
    <Section title="Recently deleted" description="The data is kept for seven days, unless a disk runs full.">
      <Table
        label="Recently deleted"
        rows={rows}
        rowKey={({ id }) => id}
        empty={null}
        columns={{
          Name: (row) => <strong>{nameOf(row)}</strong>,
          Deleted: (row) => <Time value={row.deleted_at} />,
          Purged: (row) => <Time value={row.purge_at} />,
        }}
        actions={(row) => (
          <>
            <Undelete row={row} app={app} />
            <Purge row={row} />
          </>
        )}
      />
    </Section>
  );
}

function Undelete({ row, app }: { row: Deleted; app: AppSummary | undefined }) {
  async function undelete(name: string) {
    const { data } = await api.POST("/deleted/{id}", { params: { path: { id: row.id }, query: { as: name } } });
    // The row disappears with its dialog, so the warnings need a place of their own.
    for (const warning of data?.warnings ?? []) toast(capitalize(warning));
    if (app) await redeploy(app, `Undelete ${row.kind}`);
  }

  return (
    <Action
      label="Undelete"
      title={`Undelete ${nameOf(row)}`}
      description={
        app
          ? "The app restarts with this database."
          : "The app starts with its data. A domain that another app has taken stays there."
      }
      submitLabel="Bring it back"
      command={(value) => flynn("undelete", option("--as", value("name")), row.id)}
      run={(value) => undelete(value("name"))}
      success={`${nameOf(row)} is back.`}
    >
      <Field name="name" label="New name" isRequired={false} hint="You need one only if the old name is taken." />
    </Action>
  );
}

function Purge({ row }: { row: Deleted }) {
  return (
    <Action
      icon={Trash2}
      title={`Purge ${nameOf(row)}`}
      description="All of its data is deleted now. You cannot undo this."
      submitLabel="Purge"
      isDestructive
      confirmation={row.app}
      command={() => flynn("undelete", "--purge", row.id)}
      run={() => api.DELETE("/deleted/{id}", { params: { path: { id: row.id } } })}
      success={`Purged ${nameOf(row)}.`}
    />
  );
}
