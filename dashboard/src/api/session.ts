import { MutationCache, QueryClient, queryOptions } from "@tanstack/react-query";
import { createContext, use } from "react";

import { api, ApiError } from "./client";
import type { Session, User } from "./types";

export const sessionQuery = queryOptions({ queryKey: ["session"], queryFn: api.session });

export const queryClient = new QueryClient({
  defaultOptions: {
    // A local cluster is reachable even when the browser reports that it is offline.
    queries: { networkMode: "always", retry: false },
    // Mutations hold passwords, so they are dropped with their form.
    mutations: { networkMode: "always", gcTime: 0 },
  },
  mutationCache: new MutationCache({
    onError(error) {
      // The status means a wrong password or an expired session. Only the server knows which.
      if (error instanceof ApiError && error.status === 401) void queryClient.invalidateQueries(sessionQuery);
    },
  }),
});

export function refreshSession(): Promise<void> {
  return queryClient.invalidateQueries(sessionQuery, { throwOnError: true });
}

export const SessionContext = createContext<Session | null>(null);

export function useSession(): Session {
  const session = use(SessionContext);
  if (!session) throw new Error("useSession needs a SessionProvider");
  return session;
}

export function useUser(): User {
  const { user } = useSession();
  if (!user) throw new Error("useUser needs a route below RequireLogin");
  return user;
}
