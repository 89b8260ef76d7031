import { POLL, useApi } from "../api/client";
import type { TimelineEntry } from "../api/types";
import { useApp } from "../app/useApp";

export const FIRST_ROWS = 7;

/** A row can stand for many entries, so more entries are fetched than rows are shown. */
const ENTRIES_PER_ROW = 8;

export type TimelineRow = TimelineEntry & { times: number };

/** Joins repeated crashes, which would otherwise push their cause off the page. */
function joinCrashes(entries: TimelineEntry[]): TimelineRow[] {
  const rows: TimelineRow[] = [];
  for (const entry of entries) {
    const since = rows.findLastIndex(({ kind }) => kind !== "crash") + 1;
    const same = rows.slice(since).find(({ text }) => text === entry.text);
    if (same) same.times += 1;
    else rows.push({ ...entry, times: 1 });
  }
  return rows;
}

export function useTimeline(rows = FIRST_ROWS) {
  const params = { path: { app: useApp().id }, query: { count: rows * ENTRIES_PER_ROW } };
  const query = useApi("get", "/apps/{app}/timeline", { params }, { ...POLL, placeholderData: (previous) => previous });
  const all = joinCrashes(query.data ?? []);
  return { query, rows: all.slice(0, rows), hasMore: all.length > rows || query.data?.length === params.query.count };
}
