import { keepPreviousData, useInfiniteQuery } from "@tanstack/react-query";
import { ScrollText } from "lucide-react";

import { api, bodyOf, POLL, useApi } from "../api/client";
import type { AuditEntry, AuditKind } from "../api/types";
import { flynn, option } from "../text/command";
import { capitalize, formatDateTime } from "../text/format";
import { Badge } from "../ui/Badge";
import { Select } from "../ui/Choice";
import { Command } from "../ui/Command";
import { PageHeading } from "../ui/Page";
import { Empty, Loaded, LoadMore } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { useParameter } from "../ui/useParameter";

const PAGE_SIZE = 40;
const TONES = { change: "neutral", reveal: "warning", login: "busy", refusal: "error" } as const;

export function AuditPage() {
  const [actor] = useParameter("person");
  const [team] = useParameter("team");
  const [app] = useParameter("app");
  const [kind] = useParameter("kind");
  const filter = { actor, team, app, kind: kind ? (kind as AuditKind) : undefined };

  const entries = useInfiniteQuery({
    ...POLL,
    queryKey: ["get", "/audit", filter],
    queryFn: ({ pageParam }) =>
      bodyOf(api.GET("/audit", { params: { query: { ...filter, count: PAGE_SIZE, before_id: pageParam } } })),
    initialPageParam: undefined as number | undefined,
    getNextPageParam: (page) => page[PAGE_SIZE - 1]?.id,
    placeholderData: keepPreviousData,
  });

  return (
    <>
      <PageHeading
        title="Audit log"
        description="Who has changed something, read a secret, logged in or was refused."
      />
      <div className="stack">
        <Filters />
        <div className="card stack">
          <Loaded query={entries}>
            {({ pages }) => (
              <Table
                label="Audit log"
                rows={pages.flat()}
                rowKey={(entry) => entry.id}
                pageSize={Infinity}
                empty={
                  <Empty icon={ScrollText} title="No entries">
                    Nothing that you may see matches these filters.
                  </Empty>
                }
                columns={{
                  Event: ({ description, request }) => (
                    <Detailed detail={description && request}>{description || request}</Detailed>
                  ),
                  Target: (entry) => <Target entry={entry} />,
                  Kind: (entry) => <Badge tone={TONES[entry.kind]}>{capitalize(entry.kind)}</Badge>,
                  Person: (entry) => (
                    <Detailed detail={[entry.address, entry.token].filter(Boolean).join(" · ")}>{entry.actor}</Detailed>
                  ),
                  Time: ({ time }) =>
                    time && (
                      <time dateTime={time} title={time}>
                        {formatDateTime(time)}
                      </time>
                    ),
                }}
              />
            )}
          </Loaded>
          <LoadMore query={entries} />
        </div>
        <Command
          text={flynn(
            option("-a", app),
            "audit",
            option("--user", actor),
            option("--team", team),
            option("--kind", kind),
          )}
        />
      </div>
    </>
  );
}

/** A request that concerns several apps has an entry for each, and only the target tells those entries apart. */
function Target({ entry: { app, team } }: { entry: AuditEntry }) {
  if (!app && !team) return "–";
  return (
    <Detailed detail={app && team && `Team ${team}`}>
      {app ? "App" : "Team"} <strong>{app || team}</strong>
    </Detailed>
  );
}

function Filters() {
  const users = useApi("get", "/users").data ?? [];
  const teams = useApi("get", "/teams", {}).data ?? [];

  return (
    <div className="toolbar">
      <Filter name="person" all="All people" values={users.map(({ email }) => email)} />
      <Filter name="team" all="All teams" values={teams.map(({ name }) => name)} />
      <Filter name="app" all="All apps" values={teams.flatMap(({ apps }) => apps).sort()} />
      <Filter name="kind" all="All kinds" values={Object.keys(TONES)} />
    </div>
  );
}

function Filter({ name, all, values }: { name: string; all: string; values: string[] }) {
  const [value, setValue] = useParameter(name);
  // The address may name a person or an app that no longer exists.
  const options = [...new Set([...values, value])].filter(Boolean);
  return (
    <Select
      label={capitalize(name)}
      options={[["", all], ...options]}
      value={value}
      onChange={(event) => setValue(event.target.value)}
    />
  );
}
