import { useEffect, useState } from "react";

import { api, useApi } from "../../api/client";
import { useSession } from "../../api/session";
import type { ClusterSetup, Schemas } from "../../api/types";
import { flynn } from "../../text/command";
import { sentence } from "../../text/format";
import { Action } from "../../ui/Action";
import { Banner } from "../../ui/Banner";
import { Field, type FormValues } from "../../ui/Form";
import { ErrorNotice, Notice } from "../../ui/Notice";
import { Skeleton } from "../../ui/States";
import { rememberMove } from "../queries";
import { isDomain, movedDashboard, normalizeDomain } from "./domains";

const TYPING_DELAY_MS = 400;
const DNS_POLL_INTERVAL_MS = 5000;

export function describeDomain({ domain, is_trial }: ClusterSetup): string {
  return is_trial
    ? `Apps have temporary names below ${domain}. Give the cluster a domain of your own.`
    : `Apps get their names below ${domain}.`;
}

export function whyNotDuringMove({ next_domain }: ClusterSetup): string | undefined {
  return next_domain ? `The cluster is still moving to ${next_domain}.` : undefined;
}

export function MoveDomain({ setup }: { setup: ClusterSetup }) {
  async function move(value: FormValues) {
    const domain = normalizeDomain(value("domain"));
    await api.PUT("/domain", { body: { id: "", old_domain: setup.domain, domain } });
    rememberMove(setup, domain);
  }

  return (
    <Action
      label={setup.is_trial ? "Set domain" : "Change domain"}
      disabledReason={whyNotDuringMove(setup)}
      title="Move the cluster to a domain"
      description="Each app gets a name below the new domain, and keeps its present names. The controller and the routers restart."
      submitLabel="Move cluster"
      command={(value) => flynn("cluster", "migrate-domain", normalizeDomain(value("domain")) || "DOMAIN")}
      run={move}
      success="The move has started."
    >
      <Fields present={setup.domain} />
    </Action>
  );
}

function Fields({ present }: { present: string }) {
  const hasSso = useSession().has_sso;
  const [typed, setTyped] = useState("");
  const domain = normalizeDomain(typed);
  const isValid = isDomain(domain) && domain !== present;
  const newAddress = movedDashboard(location.hostname, present, domain);

  return (
    <>
      <Field
        name="domain"
        label="Domain"
        placeholder="apps.example.com"
        autoFocus
        value={typed}
        onChange={setTyped}
        validate={() => {
          if (domain === present) return "The cluster has this domain already.";
          return isValid ? null : "Enter a domain such as apps.example.com.";
        }}
      />
      {isValid && (
        <>
          <DnsCheck key={domain} domain={domain} />
          {newAddress ? (
            <Notice tone="warning">
              This address stops answering during the move. You then log in again at <strong>{newAddress}</strong>.
            </Notice>
          ) : (
            <p className="muted">The dashboard keeps working at {location.host}.</p>
          )}
          {hasSso && <p className="muted">Your single sign-on provider must allow the dashboard’s new address.</p>}
        </>
      )}
    </>
  );
}

function DnsCheck({ domain }: { domain: string }) {
  // A resolver remembers that a name does not exist, so it should not be asked for every keystroke.
  const [hasPaused, setPaused] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setPaused(true), TYPING_DELAY_MS);
    return () => clearTimeout(timer);
  }, []);

  const { data, error } = useApi(
    "get",
    "/cluster/domain-checks/{domain}",
    { params: { path: { domain } } },
    { enabled: hasPaused, refetchInterval: DNS_POLL_INTERVAL_MS },
  );
  if (!data) return error ? <ErrorNotice error={error} /> : <Skeleton />;

  return (
    <>
      <div className="stack tight">
        <p>Create {data.cluster_addresses.length === 1 ? "this record" : "these records"} at your DNS provider:</p>
        <ul className="list dns-records" aria-label="DNS records">
          {data.cluster_addresses.map((address) => (
            <li key={address}>
              <code className="grow">*.{domain}</code> <code>{address.includes(":") ? "AAAA" : "A"}</code>{" "}
              <code>{address}</code>
            </li>
          ))}
        </ul>
      </div>
      <Notice tone={data.dns === "here" ? "success" : "warning"}>{describeDns(data)}</Notice>
    </>
  );
}

function describeDns({ dns, addresses }: Schemas["DomainCheck"]): string {
  const consequence = "You can move anyway, but the new names work only when they lead to the cluster.";
  switch (dns) {
    case "here":
      return "The domain points to this cluster.";
    case "elsewhere":
      return `The domain points to ${addresses.join(", ")}, which is right only behind a CDN or a tunnel. ${consequence}`;
    case "missing":
      return `The record does not exist yet. ${consequence}`;
    case "unknown":
      return `The cluster cannot check the record. ${consequence}`;
  }
}

/** The progress of a move, and afterwards the link to the dashboard's new address. */
export function MoveProgress({
  setup: { domain, next_domain, move_error, dashboard_url, is_trial },
}: {
  setup: ClusterSetup;
}) {
  if (next_domain) {
    const newAddress = movedDashboard(location.hostname, domain, next_domain);
    return (
      <Banner tone={move_error ? "warning" : "busy"} title={`Moving to ${next_domain}`}>
        {move_error
          ? `The last attempt has failed, and the cluster tries again. ${sentence(move_error)}`
          : "The controller and the routers restart, which can take two minutes."}
        {newAddress && (
          <p>
            This address stops answering meanwhile, so this page cannot show the end. Log in again at{" "}
            <a href={newAddress}>{newAddress}</a>.
          </p>
        )}
      </Banner>
    );
  }

  if (is_trial || !dashboard_url || dashboard_url === location.origin) return null;
  return (
    <p className="muted">
      The dashboard’s address is <a href={dashboard_url}>{dashboard_url}</a>. You log in again there.
    </p>
  );
}
