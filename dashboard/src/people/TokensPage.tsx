import { KeyRound, Plus, Trash2 } from "lucide-react";

import { api, bodyOf, POLL_SLOWLY, useApi } from "../api/client";
import type { Action as Permission } from "../api/types";
import { flynn } from "../text/command";
import { capitalize, splitList } from "../text/format";
import { Action } from "../ui/Action";
import { Check, SelectField } from "../ui/Choice";
import { CopyBlock } from "../ui/CopyBlock";
import { Field, type FormValues } from "../ui/Form";
import { PageHeading } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";

const DAY_MS = 86_400_000;
const LIFETIMES = [
  ["7", "7 days"],
  ["30", "30 days"],
  ["90", "90 days"],
  ["365", "1 year"],
] as const;
const PERMISSIONS: Record<Exclude<Permission, "read">, string> = {
  deploy: "Push code, change settings",
  operate: "Scale and stop jobs",
  run: "Run and schedule commands",
  reveal: "See the values of variables",
  manage: "Rename apps, give roles",
  delete: "Delete apps",
};

export function TokensPage() {
  const tokens = useApi("get", "/tokens", undefined, POLL_SLOWLY);

  return (
    <>
      <PageHeading
        title="Tokens"
        description="Tokens for scripts, and logins on other machines."
        actions={<NewToken />}
      />
      <div className="card stack">
        <Loaded query={tokens}>
          {(rows) => (
            <Table
              label="Tokens"
              rows={rows}
              rowKey={(token) => token.id}
              empty={
                <Empty icon={KeyRound} title="No tokens">
                  Create a token to deploy from CI.
                </Empty>
              }
              columns={{
                Name: (token) => (
                  <Detailed detail={token.owner}>
                    <strong>{token.name}</strong>
                  </Detailed>
                ),
                Scope: (token) => (
                  <Detailed detail={token.actions.join(", ") || "All actions"}>
                    {token.apps.join(", ") || "All apps"}
                  </Detailed>
                ),
                "Last used": (token) => <Time value={token.last_used_at} />,
                Expires: (token) => <Time value={token.expires_at} />,
              }}
              actions={({ id, name }) => (
                <Action
                  icon={Trash2}
                  title={`Revoke ${name}`}
                  description="Every script or login that uses this token loses its access at once. You cannot undo this."
                  submitLabel="Revoke"
                  isDestructive
                  command={() => flynn("token", "revoke", id)}
                  run={() => api.DELETE("/tokens/{id}", { params: { path: { id } } })}
                  success={`Revoked ${name}.`}
                />
              )}
            />
          )}
        </Loaded>
      </div>
    </>
  );
}

function readScope(value: FormValues) {
  // An empty list of actions would allow all of them.
  return { apps: splitList(value("apps")), actions: splitList(value("actions") || "read") as Permission[] };
}

function createToken(value: FormValues) {
  const expiry = new Date(Date.now() + Number(value("days")) * DAY_MS);
  return bodyOf(
    api.POST("/tokens", { body: { name: value("name"), ...readScope(value), expires_at: expiry.toISOString() } }),
  );
}

function createCommand(value: FormValues): string {
  const { apps, actions } = readScope(value);
  return flynn(
    "token",
    "create",
    apps.length > 0 ? ["--apps", apps.join()] : "--all-apps",
    "--actions",
    actions.join(),
    "--expires",
    `${value("days")}d`,
    value("name"),
  );
}

function NewToken() {
  return (
    <Action
      label="New token"
      icon={Plus}
      variant="primary"
      title="Create a token"
      description="A token never allows more than your own roles do."
      submitLabel="Create token"
      command={createCommand}
      run={createToken}
      success="Created the token."
      showResult={({ secret }) => (
        <>
          <p>
            Copy the token now, because it is not shown again. The client reads it from <code>FLYNN_TOKEN</code>.
          </p>
          <CopyBlock label="Token" text={secret} />
        </>
      )}
    >
      <div className="field-row">
        <Field name="name" label="Name" placeholder="ci" autoFocus />
        <SelectField name="days" label="Expires after" options={LIFETIMES} defaultValue="90" />
      </div>
      <Field
        name="apps"
        label="Apps"
        isRequired={false}
        placeholder="All of your apps"
        hint="Separate names with commas."
      />
      <fieldset className="two-columns">
        <legend>Besides reading, the token may</legend>
        {Object.entries(PERMISSIONS).map(([name, hint]) => (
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
