import { keepPreviousData, useQuery } from "@tanstack/react-query";

import { api, bodyOf } from "../api/client";
import { useApp } from "../app/useApp";
import { plainText } from "../logs/lines";
import { crashLines } from "./crashLines";
import { useTimeline } from "./useTimeline";

/** The stack traces of Java put hundreds of lines after the cause. */
const SEARCHED_LINES = 500;
const MAX_CHARACTERS = 300;
const LOOK_BACK_MS = 600_000;

/** The last output of the job that has crashed last. It usually says why. */
export function CrashOutput() {
  const app = useApp();
  const crash = useTimeline().rows.find(({ kind, object_id }) => kind === "crash" && object_id);
  const query = crash && {
    job_id: crash.object_id,
    count: SEARCHED_LINES,
    since: new Date(Date.parse(crash.time) - LOOK_BACK_MS).toISOString(),
  };

  const { data } = useQuery({
    queryKey: ["crash-output", app.id, query],
    queryFn: () => bodyOf(api.GET("/apps/{app}/log/search", { params: { path: { app: app.id }, query } })),
    enabled: Boolean(crash),
    placeholderData: keepPreviousData,
  });
  if (!data?.lines.length) return null;

  const output = data.lines.toReversed().map(({ msg }) => msg);
  const lines = crashLines(output).map((line, key) => ({ key, text: line.slice(0, MAX_CHARACTERS) }));
  return (
    <pre className="crash-output" translate="no">
      {plainText(lines)}
    </pre>
  );
}
