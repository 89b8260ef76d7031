import { Link } from "react-router";

import { POLL_ONLY, useApi } from "../api/client";
import type { HistoryEntry } from "../api/types";
import { appPath } from "../shell/places";
import { useRelease } from "./useRelease";

/** Names the app from which a release has its code. Shows nothing unless the code was promoted. */
export function PromotedFrom({ entry }: { entry: HistoryEntry }) {
  const sourceId = useRelease(entry.release).data?.meta?.["promoted.from"];
  const apps = useApi("get", "/app-summaries", undefined, {
    enabled: Boolean(sourceId),
    staleTime: POLL_ONLY.staleTime,
  });
  if (!sourceId) return null;

  // The source may be deleted, or hidden from this person.
  const source = apps.data?.find(({ id }) => id === sourceId);
  return (
    <span className="hint block">
      Code promoted from {source ? <Link to={appPath(source)}>{source.name}</Link> : "another app"}
    </span>
  );
}
