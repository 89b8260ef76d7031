import { LayoutGrid, Plus, Rocket, SearchX } from "lucide-react";
import { lazy, Suspense } from "react";
import { Link } from "react-router";

import { POLL_ONLY, POLL_SLOWLY, useApi } from "../api/client";
import { hasRole, whyNotInTeam } from "../api/permissions";
import { useUser } from "../api/session";
import type { AppSummary } from "../api/types";
import { useChecklistHidden } from "../cluster/setup/hidden";
import { plural } from "../text/format";
import { Button } from "../ui/Button";
import { Check, Select } from "../ui/Choice";
import { PageHeading } from "../ui/Page";
import { SearchBox } from "../ui/SearchBox";
import { Empty, Loaded } from "../ui/States";
import { useParameter } from "../ui/useParameter";
import { VirtualList } from "../ui/VirtualList";
import { AppRow } from "./AppRow";
import { describeHealth } from "./health";
import { Problems } from "./Problems";
import "./apps.css";

// Their forms would not fit into the first load.
const Greeting = lazy(async () => ({ default: (await import("../cluster/setup/Checklist")).Greeting }));
const RecentlyDeleted = lazy(async () => ({ default: (await import("./RecentlyDeleted")).RecentlyDeleted }));

export function AppsPage() {
  const apps = useApi("get", "/app-summaries", undefined, POLL_ONLY);
  const hasDeleted = useApi("get", "/deleted", undefined, POLL_SLOWLY).data?.some(({ kind }) => kind === "app");
  const user = useUser();
  const reason = whyNotInTeam(user, "developer");
  const isChecklistHidden = useChecklistHidden();

  return (
    <>
      <PageHeading
        title="Apps"
        actions={
          reason ? (
            <Button icon={Plus} disabledReason={reason}>
              New app
            </Button>
          ) : (
            <Link className="button primary" to="/new">
              <Plus /> New app
            </Link>
          )
        }
      />
      <Problems />
      <Suspense>{user.is_admin && !isChecklistHidden && <Greeting />}</Suspense>
      <Loaded query={apps}>{(all) => <AppList all={all} />}</Loaded>
      <Suspense>{hasDeleted && <RecentlyDeleted />}</Suspense>
    </>
  );
}

function byUrgencyAndName(a: AppSummary, b: AppSummary): number {
  return Number(b.health === "crashing") - Number(a.health === "crashing") || (a.name < b.name ? -1 : 1);
}

function AppList({ all }: { all: AppSummary[] }) {
  const [search, setSearch] = useParameter("q");
  const [team, setTeam] = useParameter("team");
  const [system, setSystem] = useParameter("system");

  const apps = all.filter((app) => system || !app.is_system);
  const teams = [...new Set([team, ...apps.map((app) => app.team)])].filter(Boolean).sort();
  const text = search.trim().toLowerCase();
  const matches = apps
    .filter(
      (app) => (!team || app.team === team) && `${app.name} ${app.url} ${describeHealth(app).state}`.includes(text),
    )
    .sort(byUrgencyAndName);

  return (
    <div className="stack">
      <div className="toolbar">
        <SearchBox label="Search apps" value={search} onChange={setSearch} />
        {(team || teams.length > 1) && (
          <Select
            label="Team"
            options={[["", "All teams"], ...teams]}
            value={team}
            onChange={(event) => setTeam(event.target.value)}
          />
        )}
        {all.some((app) => app.is_system) && (
          <Check label="System apps" checked={Boolean(system)} onChange={() => setSystem(system ? "" : "true")} />
        )}
        <span className="hint push-right" role="status">
          {plural(matches.length, "app")}
        </span>
      </div>
      <div className="card">
        {apps.length === 0 && <NoApps />}
        {apps.length > 0 && matches.length === 0 && (
          <Empty icon={SearchX} title="No app matches">
            Search by name, address or health.
          </Empty>
        )}
        {matches.length > 0 && (
          <div className="flush">
            <div className="app-row column-titles" aria-hidden>
              <div>App</div>
              <div>Health</div>
              <div>Last deploy</div>
              <div>Requests, last hour</div>
            </div>
            <VirtualList label="Apps" items={matches} itemKey={(app) => app.id} itemHeight={66}>
              {(app) => <AppRow app={app} />}
            </VirtualList>
          </div>
        )}
      </div>
    </div>
  );
}

function NoApps() {
  if (!hasRole(useUser(), "developer")) {
    return (
      <Empty icon={LayoutGrid} title="No apps to show">
        Apps appear here once an admin gives you a role for them.
      </Empty>
    );
  }

  return (
    <Empty
      icon={Rocket}
      title="Deploy your first app"
      actions={
        <>
          <Link className="button primary" to="/new?source=example">
            Try an example
          </Link>
          <Link className="button" to="/new">
            Deploy your own code
          </Link>
        </>
      }
    >
      Flynn builds your code, runs it and gives it an address. The example needs no internet.
    </Empty>
  );
}
