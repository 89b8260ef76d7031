import { infiniteQueryOptions } from "@tanstack/react-query";

import { api, bodyOf, ofApp } from "../api/client";

const PAGE_SIZE = 15;

export function historyQuery(app: { id: string }) {
  return infiniteQueryOptions({
    queryKey: ["get", "/apps/{app}/history", ofApp(app), "pages"],
    queryFn: ({ pageParam: after }) =>
      bodyOf(api.GET("/apps/{app}/history", { params: { path: { app: app.id }, query: { limit: PAGE_SIZE, after } } })),
    initialPageParam: undefined as string | undefined,
    getNextPageParam: (page) => page[PAGE_SIZE - 1]?.number.toString(),
  });
}
