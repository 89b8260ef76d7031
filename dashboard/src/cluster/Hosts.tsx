import { memo } from "react";

import type { ClusterReport, HostMetrics } from "../api/types";
import { Chart } from "../metrics/Chart";
import type { Series } from "../metrics/plot";
import { findRange, RANGES, useClusterMetrics } from "../metrics/useMetrics";
import type { Values } from "../metrics/values";
import { flynn } from "../text/command";
import { capitalize } from "../text/format";
import { Badge, type Tone } from "../ui/Badge";
import { MissingHosts } from "../ui/Banner";
import { Radios } from "../ui/Choice";
import { Command } from "../ui/Command";
import { ErrorNotice } from "../ui/Notice";
import { Skeleton } from "../ui/States";
import { useParameter } from "../ui/useParameter";

const TONES: Record<string, Tone> = {
  active: "success",
  joining: "busy",
  draining: "warning",
  down: "error",
  lost: "error",
};

export function Hosts({ hosts }: Pick<ClusterReport, "hosts">) {
  const [rangeName, setRange] = useParameter("range");
  const range = findRange(rangeName);
  const { data, error, isPending } = useClusterMetrics(range);

  return (
    <div className="stack">
      <div className="row">
        <h2>Hosts</h2>
        <Radios label="Time range" look="segments" options={RANGES} value={range.value} onChange={setRange} />
      </div>
      <ErrorNotice error={error} />
      <MissingHosts hosts={data?.missing_hosts ?? []} />
      {hosts.map(({ id, state, version, disk_used_percent: disk }) => (
        <div key={id} className="charts">
          <div className="inline wrap">
            <h3>{id}</h3>
            <Badge tone={TONES[state]}>{capitalize(state)}</Badge>
            <span className="hint">
              {version}
              {typeof disk === "number" && ` · disk ${disk}% full`}
            </span>
          </div>
          {isPending && <Skeleton />}
          {data?.hosts[id] && <HostCharts times={data.times} host={data.hosts[id]} />}
        </div>
      ))}
      <Command text={flynn("metrics", "--hosts", "--since", range.value)} />
    </div>
  );
}

function usage(
  color: Series["color"],
  used: Values,
  total: Values,
  [usedLabel, totalLabel] = ["Used", "Total"],
): Series[] {
  return [
    { label: usedLabel, values: used, color, shape: "area" },
    { label: totalLabel, values: total, color: "gray", shape: "limit" },
  ];
}

const HostCharts = memo(function HostCharts({ times, host }: { times: number[]; host: HostMetrics }) {
  return (
    <>
      <Chart
        title="Load"
        description="Peak of the one-minute average"
        unit="number"
        times={times}
        series={usage("teal", host.load, host.cores, ["Load", "Cores"])}
      />
      <Chart
        title="Memory"
        description="Peak use"
        unit="bytes"
        times={times}
        series={usage("violet", host.memory_used_bytes, host.memory_total_bytes)}
      />
      <Chart
        title="Disk"
        description="Peak use"
        unit="bytes"
        times={times}
        series={usage("amber", host.disk_used_bytes, host.disk_total_bytes)}
      />
    </>
  );
});
