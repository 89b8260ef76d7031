import { SearchX } from "lucide-react";
import { Fragment } from "react";
import { Link } from "react-router";

import { POLL_ONLY, useApi } from "../api/client";
import type { DatabaseServer } from "../api/types";
import { appPath, hostPath } from "../shell/places";
import { formatBytes, plural } from "../text/format";
import { Status } from "../ui/Badge";
import { Section } from "../ui/Page";
import { SearchBox } from "../ui/SearchBox";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { useParameter } from "../ui/useParameter";
import { describeEngine } from "./databases";

/** A shared server may have hundreds of apps. */
const APPS_SHOWN_AT_FIRST = 4;

/** The worst state comes first. */
const STATES = [
  { tone: "error", label: "Not writable" },
  { tone: "warning", label: "Lacks a peer" },
  { tone: "success", label: "Healthy" },
] as const;

export function DatabaseServersPage() {
  const query = useApi("get", "/cluster/databases", undefined, POLL_ONLY);

  return (
    <Section title="Database servers" description="These servers hold the data of the platform and of the apps.">
      <Loaded query={query}>{(servers) => <Servers servers={servers} />}</Loaded>
    </Section>
  );
}

function toRow(server: DatabaseServer, appNames: Map<string, string>) {
  const ready = server.peers.filter((peer) => peer.ready).length;
  const apps = server.apps.flatMap((id) => appNames.get(id) ?? []).sort();

  let state: (typeof STATES)[number] = STATES[2];
  if (ready < server.desired_peers) state = STATES[1];
  if (!server.is_writable) state = STATES[0];

  const words = [server.name, describeEngine(server), state.label, ...apps, ...server.peers.map(({ host }) => host)];
  return { server, ready, apps, state, text: words.join(" ").toLowerCase() };
}

function Servers({ servers }: { servers: DatabaseServer[] }) {
  const [search, setSearch] = useParameter("q");
  const apps = useApi("get", "/app-summaries", undefined, { staleTime: POLL_ONLY.staleTime }).data;
  const appNames = new Map(apps?.map(({ id, name }) => [id, name]));

  const rows = servers
    .map((server) => toRow(server, appNames))
    .filter(({ text }) => text.includes(search.trim().toLowerCase()))
    .sort((a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state));

  return (
    <>
      <div className="toolbar">
        <SearchBox label="Search servers" value={search} onChange={setSearch} />
        <span className="hint push-right" role="status">
          {plural(rows.length, "server")}
        </span>
      </div>
      <Table
        label="Database servers"
        rows={rows}
        rowKey={({ server }) => server.name}
        empty={
          <Empty icon={SearchX} title="No server matches">
            Search by name, engine, state, app or host.
          </Empty>
        }
        columns={{
          Server: ({ server }) => (
            <Detailed detail={describeEngine(server)}>
              <Link to={appPath(server)}>
                <strong>{server.name}</strong>
              </Link>
            </Detailed>
          ),
          State: ({ server, state, ready }) => (
            <Detailed detail={`${ready} of ${plural(server.desired_peers, "peer")} ready`}>
              <Status tone={state.tone}>{state.label}</Status>
            </Detailed>
          ),
          Peers: ({ server }) => <Peers server={server} />,
          Apps: ({ server, apps }) =>
            server.is_platform && apps.length === 0 ? "The platform" : <Apps names={apps} />,
        }}
      />
    </>
  );
}

function Peers({ server: { peers } }: { server: DatabaseServer }) {
  if (peers.length === 0) return "–";

  return (
    <ul className="bare-list">
      {peers.map(({ host, role, ready, lag_bytes: lag }) => (
        <li key={`${host}/${role}`}>
          <Link to={hostPath(host)}>{host}</Link>{" "}
          <span className="hint">
            {role}
            {!ready && <span className="text-error">, not ready</span>}
            {lag ? `, ${formatBytes(lag)} behind` : ""}
          </span>
        </li>
      ))}
    </ul>
  );
}

function Apps({ names }: { names: string[] }) {
  if (names.length === 0) return "–";

  const links = names.map((name, index) => (
    <Fragment key={name}>
      {index > 0 && ", "}
      <Link to={appPath({ name }, "/settings/databases")}>{name}</Link>
    </Fragment>
  ));
  if (names.length <= APPS_SHOWN_AT_FIRST) return links;

  return (
    <details>
      <summary>{plural(names.length, "app")}</summary>
      {links}
    </details>
  );
}
