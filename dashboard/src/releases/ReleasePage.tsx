import { SearchX } from "lucide-react";
import { useParams } from "react-router";

import { ofApp, useApi } from "../api/client";
import type { HistoryEntry } from "../api/types";
import { useApp } from "../app/useApp";
import { BuildLog } from "../builds/BuildLog";
import { describeSource, useBuilds } from "../builds/builds";
import { Section } from "../ui/Page";
import { Empty, Loaded, Skeleton } from "../ui/States";
import { Facts } from "../ui/Table";
import { Time } from "../ui/Time";
import { Differences } from "./Differences";
import { PromotedFrom } from "./PromotedFrom";
import { ReleaseStatus } from "./ReleaseStatus";
import { RollbackAction } from "./RollbackAction";

export function ReleasePage() {
  const history = useApi("get", "/apps/{app}/history", ofApp(useApp()));
  return (
    <Loaded query={history}>{(entries) => <ReleaseDetails entries={entries} isFetching={history.isFetching} />}</Loaded>
  );
}

function ReleaseDetails({ entries, isFetching }: { entries: HistoryEntry[]; isFetching: boolean }) {
  const app = useApp();
  const number = Number(useParams().number);
  const entry = entries.find((other) => other.number === number);
  const previous = entries.find((other) => other.number < number && ["replaced", "current"].includes(other.status));
  const build = useBuilds().data?.find(({ release }) => release === entry?.release);
  if (!entry && isFetching) return <Skeleton />;
  if (!entry)
    return (
      <Empty icon={SearchX} title="Release not found">
        This app has no release with this number.
      </Empty>
    );

  return (
    <>
      <Section
        title={`Release v${number}`}
        description={entry.description}
        badge={<ReleaseStatus entry={entry} />}
        actions={<RollbackAction entry={entry} />}
      >
        <Facts
          facts={{
            Created: <Time value={entry.created_at} />,
            Author: entry.author,
            Source: build && describeSource(build.source),
            Commit: build?.revision && `${build.revision.slice(0, 7)} ${build.message}`,
            ID: <code>{entry.release}</code>,
          }}
        />
        <PromotedFrom entry={entry} />
      </Section>
      <Section title={previous ? `Changes since v${previous.number}` : "Changes"}>
        <Differences from={previous?.release} to={entry.release} />
      </Section>
      {build && <BuildLog key={build.id} appId={app.id} buildId={build.id} />}
    </>
  );
}
