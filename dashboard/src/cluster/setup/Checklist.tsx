// The first steps of a cluster. They stand above the list of apps until they are done, and always under Cluster.

import { Circle, CircleCheck } from "lucide-react";
import { type ReactNode, useState } from "react";

import { POLL_SLOWLY, useApi } from "../../api/client";
import { AddChannel } from "../../notifications/AddChannel";
import { EditDelivery } from "../../notifications/DeliverySettings";
import { plural } from "../../text/format";
import { Badge } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Section } from "../../ui/Page";
import { Loaded } from "../../ui/States";
import { toast } from "../../ui/toast";
import { AddHost } from "../hosts/AddHost";
import { MIN_HOSTS, ScaleOut, ScaleOutProgress, useScaleOut } from "../hosts/ScaleOut";
import { useSetup } from "../queries";
import { SetDestination } from "./BackupDestination";
import { CertificateProgress, describeCertificates, EnableCertificates, hasTrustedCertificate } from "./Certificates";
import { SetZone } from "./DnsZones";
import { describeDomain, MoveDomain, MoveProgress } from "./Domain";
import { setChecklistHidden, useChecklistHidden } from "./hidden";
import "../cluster.css";

interface Step {
  title: string;
  isDone: boolean;
  description: string;
  actions: ReactNode;
  progress?: ReactNode;
}

function describeHosts({ hosts, isDone, isNeeded, isRunning }: ReturnType<typeof useScaleOut>): string {
  const count = `The cluster has ${plural(hosts, "host")}`;
  if (isDone) return `${count}, and is replicated.`;
  if (isRunning) return `${count}, and is being replicated.`;
  if (isNeeded) return `${count}. Replicate the platform and its databases, so that a host may fail.`;
  return `${count}. With ${MIN_HOSTS} hosts, it can survive the loss of one.`;
}

/** Returns the steps in the form of a query. */
function useSteps() {
  const setupQuery = useSetup();
  const backupsQuery = useApi("get", "/backups", undefined, POLL_SLOWLY);
  const channelsQuery = useApi("get", "/notification-channels", undefined, POLL_SLOWLY);
  const zones = useApi("get", "/dns-zones").data?.map(({ name }) => name) ?? [];
  const delivery = useApi("get", "/notification-settings").data;
  const scaleOut = useScaleOut();

  const queries = [setupQuery, backupsQuery, channelsQuery];
  const refetch = () => queries.map((query) => query.refetch());
  const [setup, settings, channels] = [setupQuery.data, backupsQuery.data?.settings, channelsQuery.data];
  if (!setup || !settings || !channels || scaleOut.isPending)
    return { data: undefined, error: queries.find(({ error }) => error)?.error, refetch };

  const data: Step[] = [
    {
      title: "Domain",
      isDone: !setup.is_trial && !setup.next_domain,
      description: describeDomain(setup),
      actions: <MoveDomain setup={setup} />,
      progress: <MoveProgress setup={setup} />,
    },
    {
      title: "Certificates",
      isDone: hasTrustedCertificate(setup),
      description: describeCertificates(setup) + (zones.length > 0 ? ` DNS zones: ${zones.join(", ")}.` : ""),
      actions: !hasTrustedCertificate(setup) && (
        <>
          {!setup.is_trial && <SetZone setup={setup} />}
          <EnableCertificates setup={setup} />
        </>
      ),
      progress: <CertificateProgress setup={setup} />,
    },
    {
      title: "Backups",
      isDone: settings.destination !== null,
      description: settings.destination
        ? `Backups go to ${settings.destination.url}.`
        : "Backups stay on the hosts, and would be lost with them. Send them to a bucket.",
      actions: <SetDestination settings={settings} />,
    },
    {
      title: "Notifications",
      isDone: channels.length > 0,
      description:
        channels.length > 0
          ? `Problems are reported to ${plural(channels.length, "channel")}.`
          : "Hear of problems by Slack, Discord, webhook, or e-mail through your mail server.",
      // The button stays, because its dialog shows a webhook's secret after the step is done.
      actions: (
        <>
          {channels.length === 0 && delivery?.smtp_url === "" && (
            <EditDelivery label="Set mail server" settings={delivery} />
          )}
          <AddChannel variant="secondary" />
        </>
      ),
    },
    {
      title: "More hosts",
      isDone: scaleOut.isDone,
      description: describeHosts(scaleOut),
      actions: (
        <>
          {scaleOut.isNeeded && <ScaleOut />}
          <AddHost />
        </>
      ),
      progress: <ScaleOutProgress scaleOut={scaleOut} />,
    },
  ];
  return { data, refetch };
}

/** Greets an administrator above the list of apps. */
export function Greeting() {
  const steps = useSteps().data;

  // The list must not vanish with an open dialog when the last step succeeds. It is gone at the next visit.
  const [wasUnfinished, setWasUnfinished] = useState(false);
  if (!wasUnfinished && steps?.some(({ isDone }) => !isDone)) setWasUnfinished(true);
  if (!steps || !wasUnfinished) return null;

  function hide() {
    setChecklistHidden(true);
    toast("You find the checklist under Cluster, in the tab Setup.", "note");
    document.querySelector("h1")?.focus();
  }

  return (
    <Checklist
      steps={steps}
      actions={
        <Button variant="quiet" onPress={hide}>
          Hide checklist
        </Button>
      }
    />
  );
}

export function SetupPage() {
  const isHidden = useChecklistHidden();

  return (
    <Loaded query={useSteps()}>
      {(steps) => (
        <Checklist
          steps={steps}
          actions={
            isHidden &&
            steps.some(({ isDone }) => !isDone) && (
              <Button variant="quiet" onPress={() => setChecklistHidden(false)}>
                Show above the apps
              </Button>
            )
          }
        />
      )}
    </Loaded>
  );
}

function Checklist({ steps, actions }: { steps: Step[]; actions: ReactNode }) {
  const done = steps.filter(({ isDone }) => isDone).length;
  const isFinished = done === steps.length;

  return (
    <Section
      title="Set up your cluster"
      badge={
        <Badge tone={isFinished ? "success" : "neutral"}>
          {done} of {steps.length} done
        </Badge>
      }
      description={
        isFinished ? "All steps are done." : "You can deploy apps already. Take these steps before people rely on them."
      }
      actions={actions}
    >
      <ol className="flush rows checklist">
        {steps.map(({ title, isDone, description, actions, progress }) => (
          <li key={title} aria-label={title}>
            {isDone ? (
              <CircleCheck className="text-success" role="img" aria-label="Done" />
            ) : (
              <Circle className="muted" role="img" aria-label="To do" />
            )}
            <div className="stack tight">
              <div className="heading-row">
                <div className="heading">
                  <h3>{title}</h3>
                  <p>{description}</p>
                </div>
                {actions && <div className="actions">{actions}</div>}
              </div>
              {progress}
            </div>
          </li>
        ))}
      </ol>
    </Section>
  );
}
