import { Hammer, Pencil, Rocket, RotateCw, Zap } from "lucide-react";
import { useState } from "react";
import { Link } from "react-router";

import { POLL, useApi } from "../api/client";
import type { AppSummary, TimelineEntry } from "../api/types";
import { useApp } from "../app/useApp";
import { appPath, buildPath } from "../shell/places";
import { Button } from "../ui/Button";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Time } from "../ui/Time";

const ICONS = { release: Rocket, build: Hammer, crash: Zap, restart: RotateCw, change: Pencil };

export function Timeline() {
  const app = useApp();
  const [count, setCount] = useState(10);
  const timeline = useApi(
    "get",
    "/apps/{app}/timeline",
    { params: { path: { app: app.id }, query: { count } } },
    { ...POLL, placeholderData: (previous) => previous },
  );

  return (
    <Section title="Timeline">
      <Loaded query={timeline}>
        {(entries) =>
          entries.length === 0 ? (
            <p className="muted">Deploys, crashes and changes will appear here.</p>
          ) : (
            <ol className="timeline">
              {entries.map((entry, index) => (
                <Entry key={index} entry={entry} />
              ))}
            </ol>
          )
        }
      </Loaded>
      {(timeline.isPlaceholderData || timeline.data?.length === count) && (
        <Button variant="quiet" isPending={timeline.isPlaceholderData} onPress={() => setCount(count + 30)}>
          Show older entries
        </Button>
      )}
    </Section>
  );
}

function detailsPath(app: AppSummary, { kind, object_id: id }: TimelineEntry): string | undefined {
  if (!id) return undefined;
  if (kind === "release") return appPath(app, `/releases/${id}`);
  if (kind === "build") return buildPath(app, id);
  return kind === "crash" ? appPath(app, `/logs?range=30d&job=${id}`) : undefined;
}

function Entry({ entry }: { entry: TimelineEntry }) {
  const path = detailsPath(useApp(), entry);
  const Icon = ICONS[entry.kind];

  return (
    <li data-kind={entry.is_failure ? "failure" : entry.kind}>
      <span className="timeline-icon">
        <Icon />
      </span>
      <div>
        {entry.kind === "release" && <strong>v{entry.object_id} </strong>}
        {path ? (
          <Link className="plain-link" to={path}>
            {entry.text}
          </Link>
        ) : (
          entry.text
        )}
        <div className="hint">
          <Time value={entry.time} />
          {entry.author && ` · ${entry.author}`}
        </div>
      </div>
    </li>
  );
}
