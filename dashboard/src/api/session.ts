import { queryOptions } from "@tanstack/react-query";
import { createContext, use } from "react";

import { auth } from "./auth";
import { queryClient, SESSION_KEY } from "./cache";
import type { Session, User } from "./types";

export const sessionQuery = queryOptions({ queryKey: SESSION_KEY, queryFn: auth.session });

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
