import { useInfiniteQuery } from "@tanstack/react-query";
import { useEffect, useMemo, useState } from "react";

import { api, bodyOf } from "../api/client";
import { followStream } from "../api/stream";
import { jobParameters, type LogFilter, searchParameters } from "./filter";
import { type Line, lineOfMessage, type LogMessage, MAX_LINES } from "./lines";

const FIRST_PAGE_LINES = 500;
const PAGE_LINES = 10_000;
const RENDER_INTERVAL_MS = 150;

/** Follows an app's log. The caller needs a new `key` for each filter. */
export function useLiveLog(appId: string, filter: LogFilter) {
  const [lines, setLines] = useState<Line[]>([]);
  const [state, setState] = useState<"connecting" | "live" | "reconnecting">("connecting");
  const query = new URLSearchParams({
    ...jobParameters(filter),
    follow: "true",
    lines: String(FIRST_PAGE_LINES),
    stream_types: "stdout,stderr,flynn",
  }).toString();

  useEffect(() => {
    let arrived: Line[] = [];
    let newestTime = 0;
    let knownUntil = 0;

    // A busy app prints thousands of lines a second. They are rendered together.
    const timer = setInterval(() => {
      if (arrived.length === 0) return;
      const batch = arrived;
      arrived = [];
      setLines((previous) => previous.concat(batch).slice(-MAX_LINES));
    }, RENDER_INTERVAL_MS);

    const stop = followStream(`/apps/${appId}/log?${query}`, {
      onOpen() {
        // A new connection repeats the last lines.
        knownUntil = newestTime;
        setState("live");
      },
      onInterrupt: () => setState("reconnecting"),
      onMessage(chunk) {
        const { data } = chunk as { data?: LogMessage };
        if (!data?.timestamp) return;
        const time = Date.parse(data.timestamp);
        if (time <= knownUntil) return;

        newestTime = Math.max(newestTime, time);
        arrived.push(lineOfMessage(data));
      },
    });

    return () => {
      stop();
      clearInterval(timer);
    };
  }, [appId, query]);

  return { lines, state };
}

/** Searches the lines that hosts have stored. Each page goes further into the past. */
export function useLogSearch(appId: string, filter: LogFilter) {
  const query = useInfiniteQuery({
    queryKey: ["log-search", appId, filter],
    async queryFn({ pageParam: cursor, signal }) {
      const query = { ...searchParameters(filter), cursor, count: cursor ? PAGE_LINES : FIRST_PAGE_LINES };
      const page = await bodyOf(api.GET("/apps/{app}/log/search", { params: { path: { app: appId }, query }, signal }));
      return { ...page, lines: page.lines.map(lineOfMessage) };
    },
    initialPageParam: "",
    getNextPageParam: (page) => page.next_cursor || undefined,
    // Results are large, so they are neither kept, compared nor fetched again.
    gcTime: 0,
    staleTime: Infinity,
    structuralSharing: false,
  });

  const { data, hasNextPage, isFetching, isError, fetchNextPage } = query;
  const lines = useMemo(() => data?.pages.flatMap((page) => page.lines).reverse() ?? [], [data]);

  // A long search returns pages without a match. That is no result yet, so the search goes on.
  const mustContinue = hasNextPage && !isFetching && !isError && data?.pages.at(-1)?.lines.length === 0;
  useEffect(() => {
    if (mustContinue) void fetchNextPage();
  }, [mustContinue, data, fetchNextPage]);

  return { query, lines, missingHosts: [...new Set(data?.pages.flatMap((page) => page.missing_hosts))] };
}
