import { Hammer, Pencil, Rocket, RotateCw, Zap } from "lucide-react";
import { useState } from "react";
import { Link } from "react-router";

import type { AppSummary, TimelineEntry } from "../api/types";
import { useApp } from "../app/useApp";
import { appPath, buildPath } from "../shell/places";
import { Button } from "../ui/Button";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Time } from "../ui/Time";
import { FIRST_ROWS, type TimelineRow, useTimeline } from "./useTimeline";

const ICONS = { release: Rocket, build: Hammer, crash: Zap, restart: RotateCw, change: Pencil };

export function Timeline() {
  const [limit, setLimit] = useState(FIRST_ROWS);
  const { query, rows, hasMore } = useTimeline(limit);

  return (
    <Section title="Timeline">
      <Loaded query={query}>
        {() =>
          rows.length === 0 ? (
            <p className="muted">Deploys, crashes and changes will appear here.</p>
          ) : (
            <ol className="timeline">
              {rows.map((entry, index) => (
                <Entry key={index} entry={entry} />
              ))}
            </ol>
          )
        }
      </Loaded>
      {hasMore && (
        <Button variant="quiet" onPress={() => setLimit(limit + 20)}>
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

function Entry({ entry }: { entry: TimelineRow }) {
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
          {entry.times > 1 && ` · ${entry.times} times`}
          {entry.author && ` · ${entry.author}`}
        </div>
      </div>
    </li>
  );
}
