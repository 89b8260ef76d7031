import { useParams } from "react-router";

import { POLL, useApi } from "../api/client";
import { ACTIVE_POLL_INTERVAL_MS, isActive } from "../overview/Operations";

/** Returns the parameters of a path below `/projects/{project}`. */
export function ofProject(project: { name: string }) {
  return { params: { path: { project: project.name } } };
}

/** Queries the project that the address names. Events name only apps, so the query polls. */
export function useProject() {
  const { project: name = "" } = useParams();
  const query = useApi("get", "/projects/{project}", ofProject({ name }), {
    refetchInterval: ({ state }) =>
      state.data?.operation && isActive(state.data.operation) ? ACTIVE_POLL_INTERVAL_MS : POLL.refetchInterval,
  });
  return { name, query };
}
