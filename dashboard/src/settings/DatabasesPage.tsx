import { useQuery } from "@tanstack/react-query";
import { Database, Plus, Trash2, Unlink } from "lucide-react";

import { api, bodyOf, ofApp, POLL_SLOWLY, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { AppSummary, ResourceAttachment } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp, option } from "../text/command";
import { formatBytes, plural } from "../text/format";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { SelectField } from "../ui/Choice";
import { Field } from "../ui/Form";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { addDatabase, databaseName, isShared, removeDatabase } from "./databases";

function whyNotChange(app: AppSummary): string | undefined {
  return app.is_system ? "The platform manages the databases of system apps." : whyNot(app, "deploy");
}

function urlVariable({ resource, is_main, name }: ResourceAttachment): string {
  const variable = Object.keys(resource.env ?? {}).find((key) => key.endsWith("_URL")) ?? "…";
  return is_main ? variable : `${name}_${variable}`;
}

export function DatabasesPage() {
  const attachments = useApi("get", "/apps/{app}/attachments", ofApp(useApp()));

  return (
    <Section title="Databases" description="The app finds each database in its variables." actions={<AddDatabase />}>
      <Loaded query={attachments}>
        {(rows) => (
          <Table
            label="Databases"
            rows={rows}
            rowKey={(row) => row.resource.id ?? ""}
            empty={
              <Empty icon={Database} title="No database">
                Add a PostgreSQL database, and the app gets its address in DATABASE_URL.
              </Empty>
            }
            columns={{
              Database: (row) => (
                <span className="inline wrap">
                  <strong>{databaseName(row)}</strong>
                  {row.is_main && <Badge>Main</Badge>}
                  {isShared(row) && <Badge>Shared</Badge>}
                </span>
              ),
              Variable: (row) => <code>{urlVariable(row)}</code>,
              Usage: (row) => (row.provider_name === "postgres" ? <Usage id={row.resource.id ?? ""} /> : "–"),
              Created: (row) => <Time value={row.resource.created_at} />,
            }}
            actions={(row) => <RemoveDatabase attachment={row} />}
          />
        )}
      </Loaded>
    </Section>
  );
}

function Usage({ id }: { id: string }) {
  const app = useApp();
  // Measuring a database takes time, so events do not refresh this query.
  const { data } = useQuery({
    ...POLL_SLOWLY,
    queryKey: ["database-usage", id],
    queryFn: () => bodyOf(api.GET("/apps/{app}/resources/{id}/usage", { params: { path: { app: app.id, id } } })),
  });
  if (!data) return "–";

  const limit = data.limits.size_bytes;
  return (
    <Detailed detail={plural(data.connections, "connection")}>
      {formatBytes(data.size_bytes)}
      {limit ? ` of ${formatBytes(limit)}` : ""}{" "}
      {data.reached_limits.length > 0 && <Badge tone="warning">Limit reached</Badge>}
    </Detailed>
  );
}

function AddDatabase() {
  const app = useApp();
  const providers = useApi("get", "/providers").data?.map(({ name }) => name ?? "") ?? ["postgres"];

  return (
    <Action
      label="Add database"
      icon={Plus}
      disabledReason={whyNotChange(app)}
      title="Add a database"
      description="Flynn creates an empty database, and restarts the app with its variables."
      submitLabel="Add database"
      command={(value) => flynnApp(app, "resource", "add", value("provider"), option("--as", value("name")))}
      run={(value) => addDatabase(app, value("provider"), value("name"))}
      success="Added the database."
    >
      <SelectField name="provider" label="Kind" options={providers} defaultValue="postgres" />
      <Field
        name="name"
        label="Name"
        isRequired={false}
        hint="A name tells databases apart: ANALYTICS gives ANALYTICS_DATABASE_URL."
      />
    </Action>
  );
}

function RemoveDatabase({ attachment }: { attachment: ResourceAttachment }) {
  const app = useApp();
  const name = databaseName(attachment);
  const id = attachment.resource.id ?? "";
  const common = { disabledReason: whyNotChange(app), isDestructive: true, run: () => removeDatabase(app, attachment) };

  if (isShared(attachment)) {
    return (
      <Action
        key="detach"
        {...common}
        icon={Unlink}
        title={`Detach ${name}`}
        description="The app restarts without this database. The data stays, because another app uses it."
        submitLabel="Detach database"
        command={() => flynnApp(app, "resource", "detach", id)}
        success={`Detached ${name}.`}
      />
    );
  }
  return (
    <Action
      key="delete"
      {...common}
      icon={Trash2}
      title={`Delete ${name}`}
      description="The app restarts without this database. Then all of its tables and data are deleted for good."
      submitLabel="Delete database"
      confirmation={app.name}
      command={() => flynnApp(app, "resource", "remove", attachment.provider_name, id)}
      success={`Deleted ${name}.`}
    />
  );
}
