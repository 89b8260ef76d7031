import { memo } from "react";

import { useApi } from "../api/client";
import type { AppMetrics, HistoryEntry } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { plural } from "../text/format";
import { MissingHosts } from "../ui/Banner";
import { Spinner } from "../ui/Button";
import { Radios } from "../ui/Choice";
import { Command } from "../ui/Command";
import { Loaded } from "../ui/States";
import { useParameter } from "../ui/useParameter";
import { Chart } from "./Chart";
import { findRange, RANGES, useAppMetrics } from "./useMetrics";

const MAX_MARKS = 200;

/** The headings of the jobs that are measured like process types, but end by themselves. */
const TEMPORARY_JOBS = new Map([
  ["run", "One-off jobs"],
  ["slugbuilder", "Builds"],
]);

export function MetricsPage() {
  const app = useApp();
  const [rangeName, setRange] = useParameter("range");
  const range = findRange(rangeName);
  const metrics = useAppMetrics(app, range);
  const history = useApi("get", "/apps/{app}/history", {
    params: { path: { app: app.id }, query: { limit: MAX_MARKS } },
  });

  return (
    <>
      <div className="toolbar">
        <Radios label="Time range" look="segments" options={RANGES} value={range.value} onChange={setRange} />
        {metrics.isPlaceholderData && <Spinner />}
        <span className="hint push-right">Dotted lines mark deploys.</span>
      </div>
      <Loaded query={metrics}>{(data) => <Charts metrics={data} history={history.data} />}</Loaded>
      <Command text={flynnApp(app, "metrics", "--since", range.value)} />
    </>
  );
}

function describeStep(seconds: number): string {
  const step = seconds % 3600 === 0 ? plural(seconds / 3600, "hour") : plural(seconds / 60, "minute");
  return `per ${step.replace(/^1 /, "")}`;
}

const Charts = memo(function Charts({ metrics, history = [] }: { metrics: AppMetrics; history?: HistoryEntry[] }) {
  const marks = history
    .filter(({ status }) => status !== "created")
    .map(({ number, created_at }) => ({ time: Date.parse(created_at ?? "") / 1000, label: `v${number}` }));
  const axis = { times: metrics.times, marks };
  const step = describeStep(metrics.step_seconds);
  const processes = Object.entries(metrics.processes).sort(
    ([a], [b]) => Number(TEMPORARY_JOBS.has(a)) - Number(TEMPORARY_JOBS.has(b)),
  );

  return (
    <>
      <MissingHosts hosts={metrics.missing_hosts} />
      <div className="charts large">
        <h2>Traffic</h2>
        <Chart
          {...axis}
          title="Requests"
          description={`All requests, ${step}`}
          unit="count"
          series={[{ label: "Requests", values: metrics.requests, color: "teal", shape: "bars" }]}
        />
        <Chart
          {...axis}
          title="Latency"
          description="Percentiles of the response time"
          unit="milliseconds"
          series={[
            { label: "p50", values: metrics.latency_p50_ms, color: "teal", shape: "line" },
            { label: "p95", values: metrics.latency_p95_ms, color: "violet", shape: "line" },
            { label: "p99", values: metrics.latency_p99_ms, color: "amber", shape: "line" },
          ]}
        />
        <Chart
          {...axis}
          title="Errors"
          description={`Status 500 and above, ${step}`}
          unit="count"
          series={[{ label: "Errors", values: metrics.errors, color: "red", shape: "bars" }]}
        />
      </div>
      {processes.map(([type, process]) => (
        <div key={type} className="charts large">
          <h2>{TEMPORARY_JOBS.get(type) ?? `Process type ${type}`}</h2>
          <Chart
            {...axis}
            title="Memory"
            description="Peak of the largest job"
            unit="bytes"
            series={[
              { label: "Used", values: process.memory_bytes, color: "violet", shape: "area" },
              { label: "Limit", values: process.memory_limit_bytes, color: "gray", shape: "limit" },
            ]}
          />
          <Chart
            {...axis}
            title="CPU"
            description="All jobs, in percent of one core"
            unit="percent"
            series={[{ label: "Used", values: process.cpu_percent, color: "teal", shape: "area" }]}
          />
          {!TEMPORARY_JOBS.has(type) && (
            <>
              <Chart
                {...axis}
                title="Jobs"
                description={`Mean number of jobs, ${step}`}
                unit="number"
                series={[{ label: "Jobs", values: metrics.jobs[type] ?? [], color: "teal", shape: "area" }]}
              />
              <Chart
                {...axis}
                title="Restarts"
                description={`Unexpected exits, ${step}`}
                unit="count"
                series={[{ label: "Restarts", values: process.restarts, color: "amber", shape: "bars" }]}
              />
            </>
          )}
        </div>
      ))}
    </>
  );
});
