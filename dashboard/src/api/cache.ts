import { MutationCache, type Query, QueryCache, QueryClient } from "@tanstack/react-query";

import { hasStatus, isTemporary } from "./error";

export const SESSION_KEY = ["session"];

/** The status 401 means a wrong password or an expired session. Only the server knows which. */
function checkSession(error: Error) {
  if (hasStatus(error, 401)) void queryClient.invalidateQueries({ queryKey: SESSION_KEY }, { cancelRefetch: false });
}

export const queryClient: QueryClient = new QueryClient({
  defaultOptions: {
    // A local cluster is reachable even when the browser reports that it is offline.
    queries: { networkMode: "always", staleTime: 2000, retry: (count, error) => count < 2 && isTemporary(error) },
    // Mutations hold passwords, so they are dropped with their form.
    mutations: { networkMode: "always", gcTime: 0 },
  },
  queryCache: new QueryCache({ onError: checkSession }),
  mutationCache: new MutationCache({ onError: checkSession }),
});

/** Returns the id of the app that a query is about, if there is one. */
function appOf({ queryKey, state }: Query): string | undefined {
  const [, path, init] = queryKey as [string, string, { params?: { path?: { app?: string } } }?];
  // Only the summary is requested by the app's name.
  return path === "/apps/{app}/summary" ? (state.data as { id: string } | undefined)?.id : init?.params?.path?.app;
}

/** Fetches again what the page shows. Charts and log searches are expensive, so their keys do not begin with "get". */
export function refreshAll(): Promise<void> {
  return queryClient.invalidateQueries({ queryKey: ["get"] });
}

/** Fetches again what the page shows of these apps, and the list of apps. */
export function refreshApps(ids: Set<string>): Promise<void> {
  return queryClient.invalidateQueries({
    queryKey: ["get"],
    predicate: (query) => query.queryKey[1] === "/app-summaries" || ids.has(appOf(query) ?? ""),
    refetchType: document.hidden ? "none" : "active",
  });
}
