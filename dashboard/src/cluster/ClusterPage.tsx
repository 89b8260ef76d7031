import { POLL, useApi } from "../api/client";
import { useUser } from "../api/session";
import type { ClusterReport } from "../api/types";
import { capitalize, formatBytes } from "../text/format";
import { Badge, Status } from "../ui/Badge";
import { Advice, Banner } from "../ui/Banner";
import { CopyBlock } from "../ui/CopyBlock";
import { PageHeading, Section } from "../ui/Page";
import { Loaded, NotAllowed } from "../ui/States";
import { Facts, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { Backups } from "./Backups";
import { Hosts } from "./Hosts";

export function ClusterPage() {
  const { is_admin } = useUser();
  const query = useApi("get", "/cluster/report", undefined, { ...POLL, enabled: is_admin });
  const isHealthy = query.data?.healthy;

  return (
    <>
      <PageHeading
        title="Cluster"
        badge={
          query.data && <Badge tone={isHealthy ? "success" : "error"}>{isHealthy ? "Healthy" : "Unhealthy"}</Badge>
        }
      />
      {is_admin ? (
        <Loaded query={query}>{(report) => <Report report={report} />}</Loaded>
      ) : (
        <div className="card">
          <NotAllowed>Only cluster administrators can see hosts, backups and updates.</NotAllowed>
        </div>
      )}
    </>
  );
}

function Report({ report }: { report: ClusterReport }) {
  const hosts = report.hosts.filter(({ state }) => state !== "removed");
  const versions = [...new Set(hosts.flatMap(({ version }) => version ?? []))];

  return (
    <>
      <Facts
        look="figures"
        facts={{
          "Active hosts": `${hosts.filter(({ state }) => state === "active").length} of ${hosts.length}`,
          "Ready database peers": `${report.peers.filter(({ ready }) => ready).length} of ${report.desired_peers}`,
          "Last backup": <Time value={report.last_backup} />,
          Version: versions.join(", ") || "Unknown",
        }}
      />
      <div className="stack tight">
        {!report.is_complete && (
          <Banner tone="warning" title="This report is incomplete">
            A part of the platform did not answer, so there may be more problems.
          </Banner>
        )}
        {report.activities.map((activity) => (
          <Banner key={activity} tone="busy" title="In progress">
            <Advice text={activity} />
          </Banner>
        ))}
        {report.warnings.map(({ problem, remedy }) => (
          <Banner key={problem} tone="warning" title={capitalize(problem)}>
            <Advice text={remedy} />
          </Banner>
        ))}
      </div>
      <Hosts hosts={hosts} />
      <Section title="Database peers" description="These PostgreSQL servers hold the platform's data.">
        <Table
          label="Database peers"
          rows={report.peers}
          rowKey={(peer) => `${peer.host}/${peer.role}`}
          empty={<p className="muted">No peer has answered.</p>}
          columns={{
            Host: (peer) => <strong>{peer.host}</strong>,
            Role: (peer) => capitalize(peer.role),
            State: ({ ready }) => <Status tone={ready ? "success" : "error"}>{ready ? "Ready" : "Not ready"}</Status>,
            Lag: ({ lag_bytes: lag }) => (typeof lag === "number" ? formatBytes(lag) : "–"),
          }}
        />
      </Section>
      <Backups />

      <Section
        title="Updates"
        badge={versions.length > 1 && <Badge tone="warning">Versions differ</Badge>}
        description="Run this on one host to update all hosts. Apps keep running."
      >
        <CopyBlock label="Update command" text="flynn-host update" />
      </Section>
    </>
  );
}
