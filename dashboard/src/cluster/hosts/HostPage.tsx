import { useState } from "react";
import { Link, useParams } from "react-router";

import { POLL, POLL_ONLY, useApi } from "../../api/client";
import type { HostReport, Maintenance } from "../../api/types";
import { appPath } from "../../shell/places";
import { capitalize, formatBytes, plural } from "../../text/format";
import { Badge } from "../../ui/Badge";
import { Advice, Banner } from "../../ui/Banner";
import { PageHeading, Section } from "../../ui/Page";
import { Loaded } from "../../ui/States";
import { Detailed, Facts, Table } from "../../ui/Table";
import { ActivityBanner } from "../ActivityBanner";
import { describeEngine, PeerState } from "../databases";
import { isRunning, useMaintenance, useReport } from "../queries";
import { CancelPatch, Drain, Patch, UndoDrain } from "./actions";
import { HostCharts } from "./HostCharts";
import { RemoveHost } from "./RemoveHost";
import { describeState } from "./state";

const ALL_HOSTS = <Link to="/cluster">Show all hosts</Link>;

export function HostPage() {
  const { host: id = "" } = useParams();
  const report = useReport();
  const maintenance = useMaintenance().data;

  return (
    <Loaded query={report}>
      {({ hosts, warnings }) => {
        const host = hosts.find((other) => other.id === id);
        if (!host) return <PageHeading title="Host not found" description={ALL_HOSTS} />;
        const isRemoved = host.state === "removed";

        return (
          <>
            <Heading host={host} maintenance={maintenance} />
            <div className="stack tight">
              <Activities key={id} id={id} maintenance={maintenance} />
              {warnings
                .filter(({ subject }) => subject === id)
                .map(({ problem, remedy }) => (
                  <Banner key={problem} tone="warning" title={capitalize(problem)}>
                    <Advice text={remedy} />
                  </Banner>
                ))}
            </div>
            {!isRemoved && (
              <>
                <Figures host={host} />
                <HostCharts id={id} />
                <Peers id={id} />
              </>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

function Heading({ host, maintenance }: { host: HostReport; maintenance: Maintenance | undefined }) {
  const { id, state } = host;
  const { tone, label } = describeState(host, maintenance);
  const isDraining = maintenance ? id in maintenance.drains : state === "draining";
  const isDown = state === "down" || state === "lost";
  const disabledReason = isDown ? "The host is down." : undefined;

  return (
    <PageHeading
      title={`Host ${id}`}
      badge={<Badge tone={tone}>{label}</Badge>}
      description={ALL_HOSTS}
      actions={
        state !== "removed" && (
          <>
            {isDraining && <UndoDrain id={id} disabledReason={disabledReason} />}
            {(!isDraining || maintenance?.drains[id]?.state === "failed") && (
              <Drain id={id} disabledReason={disabledReason} />
            )}
            <Patch id={id} disabledReason={disabledReason} />
            <RemoveHost id={id} />
          </>
        )
      }
    />
  );
}

function Activities({ id, maintenance }: { id: string; maintenance: Maintenance | undefined }) {
  const { patch, removals, drains } = maintenance ?? {};

  // The last patch may have been of other hosts, so its result stays only for the person who has watched it.
  const [wasPatching, setWasPatching] = useState(false);
  if (isRunning(patch) && !wasPatching) setWasPatching(true);

  return (
    <>
      {wasPatching && <ActivityBanner name="Patch" activity={patch} actions={isRunning(patch) && <CancelPatch />} />}
      {removals?.[id] ? (
        <ActivityBanner name="Removal" activity={removals[id]} />
      ) : (
        <ActivityBanner name="Drain" activity={drains?.[id]} />
      )}
    </>
  );
}

function formatUptime(seconds: number): string {
  if (seconds < 2 * 3600) return plural(Math.floor(seconds / 60), "minute");
  return seconds < 2 * 86_400
    ? plural(Math.floor(seconds / 3600), "hour")
    : plural(Math.floor(seconds / 86_400), "day");
}

function Figures({ host: { id, version } }: { host: HostReport }) {
  const address = useApi("get", "/hosts", undefined, POLL).data?.find((host) => host.id === id)?.addr;
  // A host that does not answer has no version.
  const isUp = version !== null;
  const { data } = useApi("get", "/hosts/{host}/stats", { params: { path: { host: id } } }, { ...POLL, enabled: isUp });
  const stats = isUp ? data : undefined;

  return (
    <Facts
      look="figures"
      facts={{
        Address: address?.replace(/:\d+$/, "") ?? "–",
        "Running jobs": String(stats?.running_jobs_count ?? "–"),
        Uptime: stats ? formatUptime(stats.uptime_seconds) : "–",
        Version: version ?? "–",
      }}
    />
  );
}

function Peers({ id }: { id: string }) {
  const query = useApi("get", "/cluster/databases", undefined, POLL_ONLY);

  return (
    <Section title="Database peers" description="These database servers have a copy of their data on this host.">
      <Loaded query={query}>
        {(servers) => (
          <Table
            label="Database peers"
            rows={servers.flatMap((server) =>
              server.peers.filter(({ host }) => host === id).map((peer) => ({ server, peer })),
            )}
            rowKey={({ server, peer }) => `${server.name}/${peer.role}`}
            empty={<p className="muted">No database peer runs on this host.</p>}
            columns={{
              Server: ({ server }) => (
                <Detailed detail={describeEngine(server)}>
                  <Link to={appPath(server)}>
                    <strong>{server.name}</strong>
                  </Link>
                </Detailed>
              ),
              Role: ({ peer }) => capitalize(peer.role),
              State: ({ peer }) => <PeerState peer={peer} />,
              Lag: ({ peer: { lag_bytes: lag } }) => (typeof lag === "number" ? formatBytes(lag) : "–"),
            }}
          />
        )}
      </Loaded>
    </Section>
  );
}
