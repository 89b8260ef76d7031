import createFetchClient from "openapi-fetch";
import createQueryClient from "openapi-react-query";

import { send } from "./error";
import type { paths } from "./schema";

/** Calls the controller as the person who is logged in. A failure throws an `ApiError`. */
export const api = createFetchClient<paths>({
  baseUrl: "/api",
  // A secret reaches the browser, and the audit log, only when a person asks for it.
  headers: { Accept: "application/json", "Flynn-Secrets": "hidden" },
  fetch: send,
});

/** Returns the headers of a request that reveals one variable. The audit log then names only that variable. */
export function revealing(variable: string) {
  return { "Flynn-Secrets": `only=${variable}` };
}

/** The headers of a request that reveals all of its variables. */
export const REVEALING_ALL = { "Flynn-Secrets": "all" };

/** The same endpoints as cached queries. */
export const { useQuery: useApi, queryOptions: apiQuery } = createQueryClient(api);

/** Options for data whose changes cause no event. Hidden tabs do not poll. */
export const POLL = { refetchInterval: 10_000 };
export const POLL_SLOWLY = { refetchInterval: 60_000 };

/** For lists that cover all apps. They are expensive, so moving between pages does not fetch them again. */
export const POLL_ONLY = { ...POLL, staleTime: POLL.refetchInterval };

/** Returns the parameters of a path below `/apps/{app}`. */
export function ofApp(app: { id: string }) {
  return { params: { path: { app: app.id } } };
}

export async function bodyOf<T>(call: Promise<{ data?: T }>): Promise<T> {
  const { data } = await call;
  if (data === undefined) throw new Error("The cluster has sent an empty response. Try again.");
  return data;
}
