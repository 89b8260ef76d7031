// Replicates the platform of a cluster that has begun with one host. This is an operation of the app controller.

import { useState } from "react";

import { api, POLL, useApi } from "../../api/client";
import { AppContext } from "../../app/useApp";
import { isActive, OperationRow, useOperations } from "../../overview/Operations";
import { flynn } from "../../text/command";
import { Action } from "../../ui/Action";
import { useSetup } from "../queries";

export const MIN_HOSTS = 3;
const CONTROLLER = { params: { path: { app: "controller" } } };

export function useScaleOut() {
  const setup = useSetup().data;
  const hostsQuery = useApi("get", "/hosts", undefined, POLL);
  const hosts = hostsQuery.data?.length ?? 0;
  const hasEnoughHosts = hosts >= MIN_HOSTS;

  const app = useApi("get", "/apps/{app}/summary", CONTROLLER, { enabled: hasEnoughHosts }).data;
  const last = useOperations(app).data?.find(({ kind }) => kind === "scale-out");
  const isRunning = last !== undefined && isActive(last);
  // The first step ends `is_singleton`, so that flag misses a scale-out that has stopped later.
  const isUnfinished = Boolean(setup?.is_singleton) || (last !== undefined && last.state !== "succeeded");

  const [wasRunning, setWasRunning] = useState(false);
  if (isRunning && !wasRunning) setWasRunning(true);

  return {
    app,
    hosts,
    isPending: hostsQuery.isPending,
    isRunning,
    isNeeded: hasEnoughHosts && isUnfinished && !isRunning,
    isDone: hasEnoughHosts && !isUnfinished,
    /** A success is of interest only to the person who has watched it. */
    operation: wasRunning || isUnfinished ? last : undefined,
  };
}

export function ScaleOut() {
  return (
    <Action
      label="Replicate"
      variant="primary"
      title="Replicate the cluster"
      description="The platform and its databases get copies on other hosts, so that the cluster survives the loss of a host. Each database server restarts once, which interrupts its connections. This cannot be undone."
      submitLabel="Replicate"
      command={() => flynn("cluster", "scale-out")}
      run={() => api.POST("/cluster/scale-out")}
      success="The replication has started."
    />
  );
}

export function ScaleOutProgress({ scaleOut: { app, operation } }: { scaleOut: ReturnType<typeof useScaleOut> }) {
  if (!app || !operation) return null;

  return (
    <AppContext value={app}>
      <ul className="list">
        <OperationRow operation={operation} />
      </ul>
    </AppContext>
  );
}
