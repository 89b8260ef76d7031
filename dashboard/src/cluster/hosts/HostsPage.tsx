import { SearchX } from "lucide-react";
import { Link } from "react-router";

import { POLL, useApi } from "../../api/client";
import type { ClusterReport, HostReport, Maintenance } from "../../api/types";
import { hostPath } from "../../shell/places";
import { capitalize, formatBytes, plural } from "../../text/format";
import { Status } from "../../ui/Badge";
import { Advice, Banner } from "../../ui/Banner";
import { Section } from "../../ui/Page";
import { SearchBox } from "../../ui/SearchBox";
import { Empty, Loaded } from "../../ui/States";
import { Detailed, Facts, Table } from "../../ui/Table";
import { Time } from "../../ui/Time";
import { useParameter } from "../../ui/useParameter";
import { ACTIVITY_STATES, ActivityBanner } from "../ActivityBanner";
import { isRunning, useMaintenance, useReport } from "../queries";
import { AddHost } from "./AddHost";
import { ScaleOut, ScaleOutProgress, useScaleOut } from "./ScaleOut";
import { describeState } from "./state";

/** A shorter list needs no search. */
const MIN_HOSTS_FOR_SEARCH = 8;
const HIGH_USAGE = 0.85;

export function HostsPage() {
  const report = useReport();
  const maintenance = useMaintenance();

  return (
    <Loaded query={report}>
      {(data) => (
        <>
          <Figures report={data} />
          <div className="stack tight">
            {isRunning(maintenance.data?.update) && (
              <ActivityBanner name="Update" activity={maintenance.data?.update} />
            )}
            {isRunning(maintenance.data?.patch) && <ActivityBanner name="Patch" activity={maintenance.data?.patch} />}
            <Warnings report={data} showsActivities={maintenance.isError && !maintenance.data} />
          </div>
          <Hosts all={data.hosts} maintenance={maintenance.data} />
        </>
      )}
    </Loaded>
  );
}

function Figures({ report }: { report: ClusterReport }) {
  const hosts = report.hosts.filter(({ state }) => state !== "removed");
  const versions = [...new Set(hosts.flatMap(({ version }) => version ?? []))];

  return (
    <Facts
      look="figures"
      facts={{
        "Active hosts": `${hosts.filter(({ state }) => state === "active").length} of ${hosts.length}`,
        "Ready database peers": `${report.peers.filter(({ ready }) => ready).length} of ${report.desired_peers}`,
        "Last backup": <Time value={report.last_backup} fallback="None yet" />,
        Version: versions.join(", ") || "Unknown",
      }}
    />
  );
}

/** Hosts of an earlier version tell their activities only in the report. */
function Warnings({ report, showsActivities }: { report: ClusterReport; showsActivities: boolean }) {
  return (
    <>
      {!report.is_complete && (
        <Banner tone="warning" title="This report is incomplete">
          A part of the platform did not answer, so there may be more problems.
        </Banner>
      )}
      {showsActivities &&
        report.activities.map((activity) => (
          <Banner key={activity} tone="busy" title="In progress">
            <Advice text={activity} />
          </Banner>
        ))}
      {report.warnings.map(({ problem, remedy }) => (
        <Banner key={problem} tone="warning" title={capitalize(problem)}>
          <Advice text={remedy} />
        </Banner>
      ))}
    </>
  );
}

function byUrgencyAndId(a: HostReport, b: HostReport): number {
  return (
    Number(a.state === "active") - Number(b.state === "active") || a.id.localeCompare(b.id, "en", { numeric: true })
  );
}

function Hosts({ all, maintenance }: { all: HostReport[]; maintenance: Maintenance | undefined }) {
  const [search, setSearch] = useParameter("q");
  const stats = new Map(useApi("get", "/cluster/stats", undefined, POLL).data?.map((host) => [host.host_id, host]));
  const scaleOut = useScaleOut();

  const hosts = all.filter(({ id, state }) => state !== "removed" || isRunning(maintenance?.removals[id]));
  const text = search.trim().toLowerCase();
  const matches = hosts
    .filter((host) =>
      `${host.id} ${describeState(host, maintenance).label} ${host.version ?? ""}`.toLowerCase().includes(text),
    )
    .sort(byUrgencyAndId);

  return (
    <Section
      title="Hosts"
      description={scaleOut.isNeeded && "The cluster now has enough hosts to replicate the platform and its databases."}
      actions={
        <>
          {scaleOut.isNeeded && <ScaleOut />}
          <AddHost />
        </>
      }
    >
      <ScaleOutProgress scaleOut={scaleOut} />
      {(search || hosts.length >= MIN_HOSTS_FOR_SEARCH) && (
        <div className="toolbar">
          <SearchBox label="Search hosts" value={search} onChange={setSearch} />
        </div>
      )}
      <Table
        label="Hosts"
        rows={matches}
        rowKey={({ id }) => id}
        pageSize={50}
        empty={
          <Empty icon={SearchX} title="No host matches">
            Search by name, state or version.
          </Empty>
        }
        columns={{
          Host: ({ id }) => (
            <Link to={hostPath(id)}>
              <strong>{id}</strong>
            </Link>
          ),
          State: (host) => {
            const { tone, label } = describeState(host, maintenance);
            return <Status tone={tone}>{label}</Status>;
          },
          Version: ({ version }) => <span className="nowrap">{version ?? "–"}</span>,
          Load: ({ id }) => {
            const host = stats.get(id);
            if (!host) return "–";
            return (
              <Usage
                share={host.load_avg_1 / host.cpu_count}
                used={host.load_avg_1.toFixed(1)}
                of={plural(host.cpu_count, "core")}
              />
            );
          },
          Memory: ({ id }) => {
            const host = stats.get(id);
            return host ? <Bytes used={host.memory_used_bytes} total={host.memory_total_bytes} /> : "–";
          },
          Disk: ({ id }) => {
            const host = stats.get(id);
            // As in the charts and in df, reserved blocks do not count.
            return host ? (
              <Bytes used={host.disk_used_bytes} total={host.disk_used_bytes + host.disk_free_bytes} />
            ) : (
              "–"
            );
          },
          Activity: ({ id }) => <HostActivity id={id} maintenance={maintenance} />,
        }}
      />
    </Section>
  );
}

function Bytes({ used, total }: { used: number; total: number }) {
  if (total === 0) return "–";
  return <Usage share={used / total} used={`${Math.round((100 * used) / total)}%`} of={formatBytes(total)} />;
}

function Usage({ share, used, of }: { share: number; used: string; of: string }) {
  return (
    <span className="usage">
      <span>
        {used} <span className="hint">of {of}</span>
      </span>
      <span className={`usage-bar ${share >= HIGH_USAGE ? "warning" : "success"}`}>
        <span style={{ width: `${Math.min(100, 100 * share)}%` }} />
      </span>
    </span>
  );
}

function HostActivity({ id, maintenance }: { id: string; maintenance: Maintenance | undefined }) {
  const removal = maintenance?.removals[id];
  const activity = removal ?? maintenance?.drains[id];
  if (!activity) return "–";

  const [tone, label] = ACTIVITY_STATES[activity.state];
  return (
    <Detailed detail={<Advice text={activity.text} />}>
      <Status tone={tone}>
        {removal ? "Removal" : "Drain"} {label}
      </Status>
    </Detailed>
  );
}
