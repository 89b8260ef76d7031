import { Pencil } from "lucide-react";
import { useState } from "react";

import { api } from "../api/client";
import { whyNotAdministrator } from "../api/permissions";
import { useUser } from "../api/session";
import type { LimitUsage } from "../api/types";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { SelectField } from "../ui/Choice";
import { Field, type FormValues } from "../ui/Form";
import { Section } from "../ui/Page";
import { Table } from "../ui/Table";
import { formatAmount, isReached, LIMIT_NAMES, unitOf } from "./limits";

/** The first two values are words of `flynn team quota`. */
const CHOICES = [
  ["default", "The default"],
  ["none", "No limit"],
  ["own", "Another amount"],
] as const;

export function TeamLimits({ team, limits }: { team: string; limits: LimitUsage[] }) {
  return (
    <Section title="Limits" description="These limits keep one team from using up what all teams share.">
      <Table
        label="Limits"
        rows={limits}
        rowKey={({ name }) => name}
        columns={{
          Name: ({ name }) => <strong>{LIMIT_NAMES[name]}</strong>,
          Used: (row) => (
            <>
              {typeof row.used === "number" ? formatAmount(row.name, row.used) : "–"}{" "}
              {isReached(row) && <Badge tone="warning">Limit reached</Badge>}
            </>
          ),
          Limit: ({ name, limit, is_default }) => (
            <>
              {typeof limit === "number" ? formatAmount(name, limit) : "None"} {is_default && <Badge>Default</Badge>}
            </>
          ),
        }}
        actions={(row) => <ChangeLimit team={team} row={row} />}
      />
    </Section>
  );
}

function ChangeLimit({ team, row }: { team: string; row: LimitUsage }) {
  const { name } = row;
  const { size, suffix } = unitOf(name);
  const params = { path: { team, limit: name } };

  function save(value: FormValues) {
    if (value("choice") === "default") return api.DELETE("/teams/{team}/limits/{limit}", { params });
    const limit = value("choice") === "none" ? null : Number(value("amount")) * size;
    return api.PUT("/teams/{team}/limits/{limit}", { params, body: { limit } });
  }

  function command(value: FormValues) {
    const amount = value("choice") === "own" ? value("amount") + suffix : value("choice");
    return flynn("team", "quota", team, `${name}=${amount}`);
  }

  return (
    <Action
      icon={Pencil}
      disabledReason={whyNotAdministrator(useUser())}
      title={`Change the limit “${LIMIT_NAMES[name]}”`}
      description={`The team keeps what it has, but cannot grow beyond the limit.${name === "disk" ? " With a limit, each new volume needs a size." : ""}`}
      submitLabel="Save limit"
      command={command}
      run={save}
      success="Saved the limit."
    >
      <LimitFields {...row} />
    </Action>
  );
}

function LimitFields({ name, limit, is_default }: LimitUsage) {
  const { size, suffix } = unitOf(name);
  const amount = typeof limit === "number" ? String(Math.ceil(limit / size)) : "";
  const [choice, setChoice] = useState(amount || is_default ? "own" : "none");

  return (
    <>
      <SelectField
        name="choice"
        label="Limit"
        options={CHOICES}
        value={choice}
        onChange={(event) => setChoice(event.target.value)}
      />
      {choice === "own" && (
        <Field
          name="amount"
          label={suffix ? `Amount in ${suffix}` : "Amount"}
          inputMode="numeric"
          defaultValue={amount}
          validate={(text) => (/^\d+$/.test(text) ? null : "Enter a whole number.")}
        />
      )}
    </>
  );
}
