import { useQuery } from "@tanstack/react-query";
import { RefreshCw } from "lucide-react";
import { useState } from "react";

import { api, bodyOf } from "../api/client";
import type { Maintenance, Schemas } from "../api/types";
import { shellLine } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Advice, Banner } from "../ui/Banner";
import { Button } from "../ui/Button";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Facts } from "../ui/Table";
import { ActivityBanner } from "./ActivityBanner";
import { CancelPatch, Patch } from "./hosts/actions";
import { isRunning, useMaintenance, useReport } from "./queries";

const OFFER_MAX_AGE_MS = 5 * 60_000;

export function UpdatesPage() {
  return (
    <Loaded query={useMaintenance()}>
      {(maintenance) => (
        <>
          <FlynnUpdate maintenance={maintenance} />
          <OperatingSystem maintenance={maintenance} />
        </>
      )}
    </Loaded>
  );
}

function FlynnUpdate({ maintenance: { update, patch } }: { maintenance: Maintenance }) {
  const versions = new Set(useReport().data?.hosts.flatMap(({ version }) => version ?? []));
  const isUpdating = isRunning(update);
  const [wasUpdating, setWasUpdating] = useState(false);
  if (isUpdating && !wasUpdating) setWasUpdating(true);

  // The hosts ask a remote repository. This query therefore repeats only on request, and when an update or a patch has ended.
  const offer = useQuery({
    queryKey: ["release-offer", isUpdating ? null : update, isRunning(patch)],
    queryFn: () => bodyOf(api.GET("/cluster/update")),
    enabled: !isUpdating,
    staleTime: OFFER_MAX_AGE_MS,
    refetchOnWindowFocus: false,
  });
  const available = offer.data?.available;
  // Beside an offer, the end of an earlier update would read as if the new version were installed.
  const isOldNews = update?.state === "done" && Boolean(available);

  return (
    <Section
      title="Flynn"
      badge={versions.size > 1 && !isUpdating && <Badge tone="warning">Versions differ</Badge>}
      description="An update reaches all hosts and system apps. Apps keep running."
      actions={
        !isUpdating && (
          <>
            <Button icon={RefreshCw} isPending={offer.isFetching} onPress={() => void offer.refetch()}>
              Check again
            </Button>
            {available && <StartUpdate version={available} />}
          </>
        )
      }
    >
      <ActivityBanner
        name="Update"
        activity={isOldNews ? undefined : update}
        actions={
          wasUpdating &&
          update?.state === "done" && <Button onPress={() => location.reload()}>Load the new dashboard</Button>
        }
      />
      {isUpdating ? (
        <p className="muted">
          The update continues if you close this page. The page reconnects when the controller restarts.
        </p>
      ) : (
        <Loaded query={offer}>{(data) => <Offer {...data} />}</Loaded>
      )}
    </Section>
  );
}

function Offer({ running, available, obstacle }: Schemas["ReleaseOffer"]) {
  return (
    <>
      <Facts
        facts={{
          "Running version": running ?? "Not a release",
          "New version": available ?? (obstacle ? "Unknown" : "None: the cluster is up to date"),
        }}
      />
      {obstacle && (
        <Banner tone="warning" title="The cluster cannot be updated now">
          <Advice text={obstacle} />
        </Banner>
      )}
    </>
  );
}

function StartUpdate({ version }: { version: string }) {
  return (
    <Action
      label={`Update to ${version}`}
      variant="primary"
      title={`Update the cluster to ${version}`}
      description="The cluster downloads and verifies the release, and then updates its hosts and system apps. Apps keep running, but database writes pause briefly. If a step keeps failing, the cluster returns to the present version."
      submitLabel="Start update"
      command={() => shellLine("flynn-host", "update")}
      run={() => api.POST("/cluster/update", { body: { version } })}
      success="The update has started."
    />
  );
}

function OperatingSystem({ maintenance: { update, patch, drains } }: { maintenance: Maintenance }) {
  const isPatching = isRunning(patch);

  return (
    <Section
      title="Operating system"
      description="A patch installs the updates of the hosts’ operating system. To patch a single host, open its page."
      actions={
        isPatching ? (
          <CancelPatch />
        ) : (
          <Patch disabledReason={isRunning(update) ? "An update is running." : undefined} />
        )
      }
    >
      <ActivityBanner name="Patch" activity={patch} />
      {isPatching &&
        Object.entries(drains).map(([id, drain]) => (
          <p key={id} className="muted">
            Drain of {id}: {drain.text}
          </p>
        ))}
    </Section>
  );
}
