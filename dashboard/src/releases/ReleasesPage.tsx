import { useInfiniteQuery } from "@tanstack/react-query";
import { Rocket } from "lucide-react";
import { Link } from "react-router";

import { useApp } from "../app/useApp";
import { BUILD_TONES, describeSource, useBuilds } from "../builds/builds";
import { Operations } from "../overview/Operations";
import { appPath, buildPath } from "../shell/places";
import { capitalize } from "../text/format";
import { Status } from "../ui/Badge";
import { Section } from "../ui/Page";
import { Empty, Loaded, LoadMore } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { historyQuery } from "./history";
import { PromoteAction } from "./PromoteAction";
import { PromotedFrom } from "./PromotedFrom";
import { ReleaseStatus } from "./ReleaseStatus";
import { RollbackAction } from "./RollbackAction";

export function ReleasesPage() {
  const app = useApp();
  const builds = useBuilds();
  const history = useInfiniteQuery(historyQuery(app));

  return (
    <>
      <Operations kind="promotion" />
      <Section
        title="Releases"
        description="Each change of code or variables makes a release that you can return to."
        actions={!app.is_system && <PromoteAction />}
      >
        <Loaded query={history}>
          {({ pages }) => (
            <Table
              label="Releases"
              rows={pages.flat()}
              rowKey={(entry) => entry.number}
              pageSize={Infinity}
              empty={
                <Empty icon={Rocket} title="No releases yet">
                  The first deploy makes the first release.
                </Empty>
              }
              columns={{
                Release: (entry) => (
                  <Detailed detail={builds.data?.find((build) => build.release === entry.release)?.message}>
                    <Link className="plain-link" to={appPath(app, `/releases/${entry.number}`)}>
                      <strong className="version">v{entry.number}</strong> {entry.description}
                    </Link>
                    <PromotedFrom entry={entry} />
                  </Detailed>
                ),
                Status: (entry) => <ReleaseStatus entry={entry} />,
                Created: (entry) => (
                  <Detailed detail={entry.author}>
                    <Time value={entry.created_at} />
                  </Detailed>
                ),
              }}
              actions={(entry) => <RollbackAction entry={entry} />}
            />
          )}
        </Loaded>
        <LoadMore query={history} />
      </Section>
      <Section title="Builds">
        <Loaded query={builds}>
          {(rows) => (
            <Table
              label="Builds"
              rows={rows}
              rowKey={(build) => build.id}
              pageSize={10}
              empty={<p className="muted">This app has no builds.</p>}
              columns={{
                Source: (build) => (
                  <Detailed detail={[build.revision.slice(0, 7), build.message].filter(Boolean).join(" · ")}>
                    {describeSource(build.source)}
                  </Detailed>
                ),
                Status: ({ state }) => <Status tone={BUILD_TONES[state]}>{capitalize(state)}</Status>,
                Started: (build) => (
                  <Detailed detail={build.author}>
                    <Time value={build.created_at} />
                  </Detailed>
                ),
              }}
              actions={(build) => (
                <Link className="button" to={buildPath(app, build.id)}>
                  Build log
                </Link>
              )}
            />
          )}
        </Loaded>
      </Section>
    </>
  );
}
