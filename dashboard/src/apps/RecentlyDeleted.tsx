import { Trash2 } from "lucide-react";
import { useState } from "react";

import { api, POLL_SLOWLY, useApi } from "../api/client";
import { whyNot, whyNotForDeletedApp } from "../api/permissions";
import { isTeamNeeded } from "../api/refusals";
import { useUser } from "../api/session";
import type { AppSummary, Schemas } from "../api/types";
import { useTeams } from "../api/useTeams";
import { redeploy } from "../app/deploy";
import { flynn, option } from "../text/command";
import { capitalize } from "../text/format";
import { Action } from "../ui/Action";
import { SelectField } from "../ui/Choice";
import { Field } from "../ui/Form";
import { Section } from "../ui/Page";
import { Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { toast } from "../ui/toast";

type Deleted = Schemas["DeletedObject"];

interface RowProps {
  row: Deleted;
  /** The app of a deleted database. */
  app: AppSummary | undefined;
}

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
            <Purge row={row} app={app} />
          </>
        )}
      />
    </Section>
  );
}

function Undelete({ row, app }: RowProps) {
  const user = useUser();
  const [needsTeam, setNeedsTeam] = useState(false);

  function askForTeam(cause: unknown): never {
    if (!isTeamNeeded(cause)) throw cause;
    setNeedsTeam(true);
    throw new Error(`The team of ${row.app} was deleted. Choose the team that gets the app.`, { cause });
  }

  async function undelete(name: string, team: string) {
    const params = { path: { id: row.id }, query: { as: name, team } };
    const { data } = await api.POST("/deleted/{id}", { params }).catch(askForTeam);
    // The row disappears with its dialog, so the warnings need a place of their own.
    if (data?.warnings.length) toast(data.warnings.map(capitalize).join("\n"), "warning");
    if (app) await redeploy(app, `Undelete ${row.kind}`);
  }

  return (
    <Action
      label="Undelete"
      disabledReason={app ? whyNot(app, "deploy") : whyNotForDeletedApp(user, row.app)}
      title={`Undelete ${nameOf(row)}`}
      description={
        app
          ? "The app restarts with this database."
          : "The app starts with its data. A domain that another app has taken stays there."
      }
      submitLabel="Bring it back"
      command={(value) => flynn("undelete", option("--as", value("name")), option("--team", value("team")), row.id)}
      run={(value) => undelete(value("name"), value("team"))}
      success={`${nameOf(row)} is back.`}
    >
      <Field name="name" label="New name" isRequired={false} hint="You need one only if the old name is taken." />
      {needsTeam && <TeamField />}
    </Action>
  );
}

function TeamField() {
  return <SelectField name="team" label="Team" options={useTeams("developer").data ?? []} required />;
}

function Purge({ row, app }: RowProps) {
  const user = useUser();

  return (
    <Action
      icon={Trash2}
      disabledReason={app ? whyNot(app, "delete") : whyNotForDeletedApp(user, row.app)}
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
