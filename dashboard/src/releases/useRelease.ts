import { useApi } from "../api/client";

/** A release never changes, so it is fetched only once. */
export function useRelease(id: string, enabled = true) {
  return useApi("get", "/releases/{id}", { params: { path: { id } } }, { enabled, staleTime: "static" });
}
