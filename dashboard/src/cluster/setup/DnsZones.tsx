import { Globe, KeyRound, Plus, Trash2 } from "lucide-react";
import { useState } from "react";

import { api, useApi } from "../../api/client";
import type { ClusterSetup, Schemas } from "../../api/types";
import { flynn, option } from "../../text/command";
import { splitList } from "../../text/format";
import { Action } from "../../ui/Action";
import { SelectField } from "../../ui/Choice";
import { Field, type FormValues } from "../../ui/Form";
import { Section } from "../../ui/Page";
import { Empty, Loaded } from "../../ui/States";
import { Table } from "../../ui/Table";
import { normalizeDomain } from "./domains";

type Zone = Schemas["DnsZone"];

const USUAL_PROVIDER = "cloudflare";

function useProviders() {
  return useApi("get", "/dns-providers", undefined, { staleTime: Infinity });
}

export function DnsZones({ setup }: { setup: ClusterSetup }) {
  const zones = useApi("get", "/dns-zones");
  const providers = useProviders().data;

  return (
    <Section
      title="DNS zones"
      description="With the keys of a zone, the cluster gets wildcard certificates, also where the internet cannot reach it."
      actions={<SetZone setup={setup} />}
    >
      <Loaded query={zones}>
        {(rows) => (
          <Table
            label="DNS zones"
            rows={rows}
            rowKey={({ name }) => name}
            empty={
              <Empty icon={Globe} title="No DNS zones">
                Each name needs a certificate of its own, and must be reachable from the internet.
              </Empty>
            }
            columns={{
              Zone: ({ name }) => <strong>{name}</strong>,
              Provider: ({ provider }) => providers?.find(({ name }) => name === provider)?.title ?? provider,
              "Name servers": ({ name_servers }) => name_servers.join(", ") || "Those of the zone",
            }}
            actions={(zone) => (
              <>
                <SetZone setup={setup} zone={zone} />
                <RemoveZone zone={zone} />
              </>
            )}
          />
        )}
      </Loaded>
    </Section>
  );
}

/** Adds a zone, or replaces the keys of `zone`. */
export function SetZone({ setup, zone }: { setup: ClusterSetup; zone?: Zone }) {
  const providers = useProviders();

  function settingsOf(value: FormValues): string[] {
    return providers.data?.find(({ name }) => name === value("provider"))?.settings.map(({ name }) => name) ?? [];
  }

  function save(value: FormValues) {
    const name = normalizeDomain(value("zone"));
    const env = Object.fromEntries(settingsOf(value).map((setting) => [setting, value(setting)]));
    return api.PUT("/dns-zones/{zone}", {
      params: { path: { zone: name } },
      body: { name, provider: value("provider"), env, name_servers: splitList(value("name_servers")) },
    });
  }

  function command(value: FormValues) {
    const variables = settingsOf(value).filter((name) => value(name));
    const nameServers = option("--name-servers", splitList(value("name_servers")).join(","));
    const line = flynn(
      "cluster",
      "dns",
      "set",
      nameServers,
      normalizeDomain(value("zone")) || "ZONE",
      value("provider"),
    );
    return [...variables.map((name) => `${name}=...`), line].join(" ");
  }

  return (
    <Action
      label={zone ? undefined : "Add DNS zone"}
      icon={zone ? KeyRound : Plus}
      title={zone ? `Replace the keys of ${zone.name}` : "Add a DNS zone"}
      description="The cluster proves its names by records in this zone, and can then get a wildcard certificate. It first tries the keys with a test record, which can take 25 seconds."
      submitLabel="Try and save keys"
      command={command}
      run={save}
      success="Saved the keys of the zone."
    >
      <Field
        name="zone"
        label="Zone"
        placeholder="example.com"
        hint={`The domain as your DNS provider lists it.${setup.is_trial ? "" : ` The cluster’s domain is ${setup.domain}.`}`}
        autoFocus={!zone}
        isReadOnly={zone !== undefined}
        defaultValue={zone?.name}
      />
      <Loaded query={providers}>{(all) => <ProviderFields providers={all} initial={zone?.provider} />}</Loaded>
      <Field
        name="name_servers"
        label="Name servers"
        isRequired={false}
        hint="The cluster waits until these IP addresses have a record. By default, it asks the zone’s own servers."
        defaultValue={zone?.name_servers.join(", ")}
      />
    </Action>
  );
}

function ProviderFields({ providers, initial }: { providers: Schemas["DnsProvider"][]; initial?: string }) {
  const [chosen, setChosen] = useState(initial ?? USUAL_PROVIDER);
  const provider = providers.find(({ name }) => name === chosen) ?? providers[0];

  return (
    <>
      <SelectField
        name="provider"
        label="Provider"
        options={providers.map(({ name, title }) => [name, title] as const)}
        value={provider?.name}
        onChange={(event) => setChosen(event.target.value)}
      />
      {provider?.settings.map((setting) => (
        <Field
          key={setting.name}
          name={setting.name}
          label={setting.description}
          type={setting.is_secret ? "password" : "text"}
          // Browsers ignore "off", and would fill in the password of the dashboard.
          autoComplete={setting.is_secret ? "new-password" : "off"}
          isRequired={setting.default === null}
          placeholder={setting.default ?? undefined}
        />
      ))}
    </>
  );
}

function RemoveZone({ zone: { name } }: { zone: Zone }) {
  return (
    <Action
      icon={Trash2}
      title={`Remove ${name}`}
      description="The cluster forgets the keys, and can no longer renew wildcard certificates in this zone. The zone’s records stay as they are."
      submitLabel="Remove zone"
      isDestructive
      command={() => flynn("cluster", "dns", "remove", name)}
      run={() => api.DELETE("/dns-zones/{zone}", { params: { path: { zone: name } } })}
      success="Removed the zone."
    />
  );
}
