import { Plus } from "lucide-react";
import { useState } from "react";

import { api, bodyOf } from "../api/client";
import { maxTokenDays } from "../api/refusals";
import type { Action as Permission } from "../api/types";
import { flynn, option } from "../text/command";
import { capitalize, plural, splitList } from "../text/format";
import { Action } from "../ui/Action";
import { Check, SelectField } from "../ui/Choice";
import { CopyBlock } from "../ui/CopyBlock";
import { Field, type FormValues } from "../ui/Form";
import { Time } from "../ui/Time";

const DAY_MS = 86_400_000;
const LIFETIME_DAYS = [7, 30, 90, 365];
const PERMISSIONS: Record<Exclude<Permission, "read">, string> = {
  deploy: "Push code, change settings",
  operate: "Scale and stop jobs",
  run: "Run and schedule commands",
  reveal: "See the values of variables",
  manage: "Rename apps, give roles",
  delete: "Delete apps, destroy data",
};

/** The controller's own choice is always within the cluster's limit, which the dashboard learns only from a refusal. */
function lifetimes(maxDays: number | undefined): [string, string][] {
  const allowed = maxDays ? [...LIFETIME_DAYS.filter((days) => days < maxDays), maxDays] : LIFETIME_DAYS;
  return [
    ["", "The cluster's default"],
    ...allowed.map((days): [string, string] => [String(days), plural(days, "day")]),
  ];
}

function readScope(value: FormValues) {
  // An empty list of actions would allow all of them.
  return { apps: splitList(value("apps")), actions: splitList(value("actions") || "read") as Permission[] };
}

function createToken(value: FormValues, team: string | undefined) {
  const days = Number(value("days"));
  const expiry = days ? new Date(Date.now() + days * DAY_MS) : undefined;
  const body = { name: value("name"), ...readScope(value), expires_at: expiry?.toISOString() };
  return bodyOf(
    team ? api.POST("/teams/{team}/tokens", { params: { path: { team } }, body }) : api.POST("/tokens", { body }),
  );
}

function createCommand(value: FormValues, team: string | undefined): string {
  const { apps, actions } = readScope(value);
  return flynn(
    "token",
    "create",
    option("--team", team),
    apps.length > 0 ? ["--apps", apps.join()] : "--all-apps",
    "--actions",
    actions.join(),
    option("--expires", value("days") && `${value("days")}d`),
    value("name"),
  );
}

/** Creates a token that belongs to the team, or else to the person. */
export function NewToken({ team }: { team?: string }) {
  const [maxDays, setMaxDays] = useState<number>();
  // The author of a team's token could otherwise use it to get a role back after leaving.
  const permissions = Object.entries(PERMISSIONS).filter(([name]) => !team || name !== "manage");

  function offerShorterLifetimes(cause: unknown): never {
    const days = maxTokenDays(cause);
    if (!days) throw cause;
    setMaxDays(days);
    throw new Error(`A token of this cluster lasts ${plural(days, "day")} at most. Choose a shorter time.`, { cause });
  }

  return (
    <Action
      label="New token"
      icon={Plus}
      variant={team ? "secondary" : "primary"}
      title={team ? `Create a token for ${team}` : "Create a token"}
      description={
        team
          ? "The token works only for the team's apps, and stays when you leave the team."
          : "A token never allows more than your own roles do."
      }
      submitLabel="Create token"
      command={(value) => createCommand(value, team)}
      run={(value) => createToken(value, team).catch(offerShorterLifetimes)}
      success="Created the token."
      showResult={({ secret, expires_at }) => (
        <>
          <p>
            Copy the token now, because it is not shown again. It expires <Time value={expires_at} />. The client reads
            it from <code>FLYNN_TOKEN</code>.
          </p>
          <CopyBlock label="Token" text={secret} />
        </>
      )}
    >
      <div className="field-row">
        <Field name="name" label="Name" placeholder="ci" autoFocus />
        <SelectField
          key={maxDays}
          name="days"
          label="Expires after"
          options={lifetimes(maxDays)}
          defaultValue={maxDays}
        />
      </div>
      <Field
        name="apps"
        label="Apps"
        isRequired={false}
        placeholder={team ? "All apps of the team" : "All of your apps"}
        hint="Separate names with commas."
      />
      <fieldset className="two-columns">
        <legend>Besides reading, the token may</legend>
        {permissions.map(([name, hint]) => (
          <Check
            key={name}
            name="actions"
            value={name}
            label={capitalize(name)}
            hint={hint}
            defaultChecked={name === "deploy"}
          />
        ))}
      </fieldset>
    </Action>
  );
}
