import { useQuery } from "@tanstack/react-query";
import { Database, Trash2, Unlink } from "lucide-react";
import { Link } from "react-router";

import { api, bodyOf, ofApp, POLL_SLOWLY, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { ResourceAttachment } from "../api/types";
import { useApp } from "../app/useApp";
import { RecentlyDeleted } from "../apps/RecentlyDeleted";
import { databasePath } from "../shell/places";
import { flynnApp } from "../text/command";
import { formatBytes, plural } from "../text/format";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { AddDatabase } from "./AddDatabase";
import { RestoreDatabase } from "./backups/RestoreDatabase";
import { RotatePassword, Rotations } from "./DatabaseCredentials";
import { databaseName, describeServer, ENGINES, isShared, removeDatabase, whyNotChange } from "./databases";

function urlVariable({ resource, provider_name, is_main, name }: ResourceAttachment): string {
  const variable =
    ENGINES[provider_name]?.variable ?? Object.keys(resource.env ?? {}).find((key) => key.endsWith("_URL")) ?? "…";
  return is_main ? variable : `${name}_${variable}`;
}

export function DatabasesPage() {
  const app = useApp();
  const attachments = useApi("get", "/apps/{app}/attachments", ofApp(app));

  return (
    <>
      <Section title="Databases" description="The app finds each database in its variables." actions={<AddDatabase />}>
        <Loaded query={attachments}>
          {(rows) => (
            <Table
              label="Databases"
              rows={rows}
              rowKey={(row) => row.resource.id ?? ""}
              empty={
                <Empty icon={Database} title="No database">
                  Add PostgreSQL, MySQL or Redis, and the app gets its address in a variable.
                </Empty>
              }
              columns={{
                Database: (row) => (
                  <span className="inline wrap">
                    <DatabaseName attachment={row} />
                    {row.is_main && <Badge>Main</Badge>}
                    {isShared(row) && <Badge>Shared</Badge>}
                  </span>
                ),
                Server: describeServer,
                Variable: (row) => <code>{urlVariable(row)}</code>,
                Usage: (row) => (row.provider_name in ENGINES ? <Usage id={row.resource.id ?? ""} /> : "–"),
                Created: (row) => <Time value={row.resource.created_at} />,
              }}
              actions={(row) => (
                <>
                  {row.provider_name in ENGINES && <RotatePassword attachment={row} />}
                  {row.provider_name in ENGINES && <RestoreDatabase attachment={row} />}
                  <RemoveDatabase attachment={row} />
                </>
              )}
            />
          )}
        </Loaded>
      </Section>
      <Rotations />
      <RecentlyDeleted app={app} />
    </>
  );
}

/** Backups leave out the resources of other providers, so those have no page. */
function DatabaseName({ attachment }: { attachment: ResourceAttachment }) {
  const app = useApp();
  const name = <strong>{databaseName(attachment)}</strong>;
  if (!(attachment.provider_name in ENGINES)) return name;

  return <Link to={databasePath(app, attachment.resource.id ?? "")}>{name}</Link>;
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
      // Another provider destroys the data at once.
      disabledReason={
        common.disabledReason ?? (attachment.provider_name in ENGINES ? undefined : whyNot(app, "delete"))
      }
      icon={Trash2}
      title={`Delete ${name}`}
      description={`The app restarts without this database. All of its data is deleted ${attachment.provider_name in ENGINES ? "after seven days" : "at once"}.`}
      submitLabel="Delete database"
      confirmation={app.name}
      command={() => flynnApp(app, "resource", "remove", attachment.provider_name, id)}
      success={`Deleted ${name}.`}
    />
  );
}
