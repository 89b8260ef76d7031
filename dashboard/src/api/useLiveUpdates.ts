import { useEffect, useState } from "react";

import { queryClient, refreshAll, refreshApps } from "./cache";
import { sessionQuery } from "./session";
import { followStream } from "./stream";
import type { Schemas } from "./types";

const REFRESH_INTERVAL_MS = 1000;

/** Keeps the pages current from the event stream. Returns false while the cluster is unreachable. */
export function useLiveUpdates(): boolean {
  const [isConnected, setConnected] = useState(true);

  useEffect(() => {
    let changedApps = new Set<string>();
    let isRefreshing = false;
    let failures = 0;

    // A deploy causes dozens of events. They share one refresh, and a slow refresh delays the next one.
    const timer = setInterval(() => {
      if (changedApps.size === 0 || isRefreshing) return;
      isRefreshing = true;
      void refreshApps(changedApps).finally(() => (isRefreshing = false));
      changedApps = new Set();
    }, REFRESH_INTERVAL_MS);

    const stop = followStream("/events", {
      onMessage(data) {
        const { app } = data as Schemas["EventWithAuthor"];
        if (app) changedApps.add(app);
      },
      onOpen() {
        if (failures > 0) void refreshAll();
        failures = 0;
        setConnected(true);
      },
      onInterrupt() {
        // The controller also ends the stream when the person's session or roles change.
        void queryClient.invalidateQueries(sessionQuery);
        failures += 1;
        if (failures > 1) setConnected(false);
      },
    });

    return () => {
      stop();
      clearInterval(timer);
    };
  }, []);

  return isConnected;
}
