import { memo } from "react";

import type { HostMetrics } from "../../api/types";
import { Chart } from "../../metrics/Chart";
import type { Series } from "../../metrics/plot";
import { findRange, RANGES, useClusterMetrics } from "../../metrics/useMetrics";
import type { Values } from "../../metrics/values";
import { flynn } from "../../text/command";
import { MissingHosts } from "../../ui/Banner";
import { Radios } from "../../ui/Choice";
import { Command } from "../../ui/Command";
import { ErrorNotice } from "../../ui/Notice";
import { Skeleton } from "../../ui/States";
import { useParameter } from "../../ui/useParameter";

export function HostCharts({ id }: { id: string }) {
  const [rangeName, setRange] = useParameter("range");
  const range = findRange(rangeName);
  const { data, error, isPending } = useClusterMetrics(range);

  return (
    <div className="stack">
      <div className="row">
        <h2>Usage</h2>
        <Radios label="Time range" look="segments" options={RANGES} value={range.value} onChange={setRange} />
      </div>
      {!data && <ErrorNotice error={error} />}
      <MissingHosts hosts={data?.missing_hosts.filter((host) => host === id) ?? []} />
      {isPending && <Skeleton />}
      {data && !data.hosts[id] && <p className="muted">There are no measurements of this host.</p>}
      {data?.hosts[id] && (
        <div className="charts">
          <Charts times={data.times} host={data.hosts[id]} />
        </div>
      )}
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

const Charts = memo(function Charts({ times, host }: { times: number[]; host: HostMetrics }) {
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
