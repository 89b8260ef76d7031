import { Link } from "react-router";

import type { ProjectApp } from "../api/types";
import { AppAddress } from "../apps/AppAddress";
import { describeHealth } from "../apps/health";
import { appPath } from "../shell/places";
import { Status } from "../ui/Badge";
import { Section } from "../ui/Page";
import { Table } from "../ui/Table";

export function ProjectApps({ apps }: { apps: ProjectApp[] }) {
  return (
    <Section title="Apps">
      <Table
        label="Apps"
        rows={apps}
        rowKey={(app) => app.service}
        empty={<p className="muted">The project has no apps.</p>}
        columns={{
          Service: ({ service }) => <strong>{service}</strong>,
          App: ({ summary }) => <Link to={appPath(summary)}>{summary.name}</Link>,
          Health: (app) => <Health app={app} />,
          Address: ({ summary, tcp_ports, udp_ports }) => (
            <>
              {(summary.url !== "" || tcp_ports.length + udp_ports.length === 0) && <AppAddress url={summary.url} />}
              {tcp_ports.map((port) => (
                <div key={port}>TCP port {port}</div>
              ))}
              {udp_ports.map((port) => (
                <div key={port}>UDP port {port}</div>
              ))}
            </>
          ),
        }}
      />
    </Section>
  );
}

function Health({ app }: { app: ProjectApp }) {
  if (app.runs_once) return <Status>Runs once</Status>;

  const { tone, label } = describeHealth(app.summary);
  return <Status tone={tone}>{label}</Status>;
}
