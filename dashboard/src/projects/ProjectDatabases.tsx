import { Link } from "react-router";

import type { Project } from "../api/types";
import { ENGINES } from "../settings/databases";
import { appPath } from "../shell/places";
import { Section } from "../ui/Page";
import { Table } from "../ui/Table";

export function ProjectDatabases({ databases }: Pick<Project, "databases">) {
  if (databases.length === 0) return null;

  return (
    <Section title="Databases">
      <Table
        label="Databases"
        rows={databases}
        rowKey={({ name, apps }) => [name, ...apps].join(" ")}
        columns={{
          Database: ({ name }) => <strong>{name}</strong>,
          Engine: ({ provider }) => ENGINES[provider]?.label ?? provider,
          "Used by": ({ apps }) => (
            <span className="inline wrap">
              {apps.map((name) => (
                <Link key={name} to={appPath({ name }, "/settings/databases")}>
                  {name}
                </Link>
              ))}
            </span>
          ),
        }}
      />
    </Section>
  );
}
