import { keepPreviousData, useQuery } from "@tanstack/react-query";

import { api, bodyOf } from "../api/client";

const HOUR_MS = 3_600_000;
const POINTS = 180;
const OPTIONS = { refetchInterval: 15_000, staleTime: 10_000, placeholderData: keepPreviousData };

export const RANGES = [
  { value: "1h", label: "1h", period: "last hour", hours: 1 },
  { value: "6h", label: "6h", period: "last 6 hours", hours: 6 },
  { value: "24h", label: "24h", period: "last 24 hours", hours: 24 },
  { value: "7d", label: "7d", period: "last 7 days", hours: 7 * 24 },
  { value: "30d", label: "30d", period: "last 30 days", hours: 30 * 24 },
] as const;

export type Range = (typeof RANGES)[number];

export function findRange(name: string): Range {
  return RANGES.find(({ value }) => value === name) ?? RANGES[0];
}

export function startOf(range: Range): string {
  return new Date(Date.now() - range.hours * HOUR_MS).toISOString();
}

export function useAppMetrics(app: { id: string }, range: Range) {
  return useQuery({
    ...OPTIONS,
    queryKey: ["app-metrics", app.id, range.value],
    queryFn: () =>
      bodyOf(
        api.GET("/apps/{app}/metrics", {
          params: { path: { app: app.id }, query: { since: startOf(range), points: POINTS } },
        }),
      ),
  });
}

export function useClusterMetrics(range: Range) {
  return useQuery({
    ...OPTIONS,
    queryKey: ["cluster-metrics", range.value],
    queryFn: () =>
      bodyOf(api.GET("/cluster/metrics", { params: { query: { since: startOf(range), points: POINTS } } })),
  });
}
