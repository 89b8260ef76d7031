// The cluster's state. These queries poll faster while something is in progress.

import { useEffect, useRef } from "react";

import { queryClient } from "../api/cache";
import { apiQuery, POLL, useApi } from "../api/client";
import type { Activity, ClusterSetup, Maintenance } from "../api/types";

/** The controller restarts during most of this work. A failed poll keeps the last answer, and the next poll follows soon. */
const ACTIVE_POLL_INTERVAL_MS = 1000;
const IDLE_POLL_INTERVAL_MS = 5000;

export function isRunning(activity: Activity | null | undefined): boolean {
  return activity?.state === "running";
}

function activitiesOf({ drains, removals, patch, update }: Maintenance) {
  return [...Object.values(drains), ...Object.values(removals), patch, update];
}

export function useReport() {
  return useApi("get", "/cluster/report", undefined, POLL);
}

export function useMaintenance() {
  const query = useApi("get", "/cluster/maintenance", undefined, {
    retry: false,
    refetchInterval: ({ state: { data } }) =>
      data && activitiesOf(data).some(isRunning) ? ACTIVE_POLL_INTERVAL_MS : IDLE_POLL_INTERVAL_MS,
  });

  // The report is too expensive to poll as often, but must not contradict an activity that has begun or ended.
  const states = query.data && JSON.stringify(activitiesOf(query.data).map((activity) => activity?.state));
  const previous = useRef(states);
  useEffect(() => {
    if (previous.current && previous.current !== states) {
      for (const path of ["/cluster/report", "/cluster/databases"])
        void queryClient.invalidateQueries({ queryKey: ["get", path] });
    }
    previous.current = states;
  }, [states]);

  return query;
}

export function useSetup() {
  return useApi("get", "/cluster/setup", undefined, {
    refetchInterval: ({ state: { data } }) =>
      data?.next_domain || data?.certificate === "pending" ? ACTIVE_POLL_INTERVAL_MS : POLL.refetchInterval,
  });
}

/** Shows a move without asking the cluster, because the dashboard's address may stop answering before the next poll. */
export function rememberMove(setup: ClusterSetup, domain: string) {
  queryClient.setQueryData<ClusterSetup>(apiQuery("get", "/cluster/setup").queryKey, { ...setup, next_domain: domain });
}
