import { Plus } from "lucide-react";
import { useState } from "react";

import { api, bodyOf } from "../api/client";
import { useUser } from "../api/session";
import type { ChannelKind, Topic } from "../api/types";
import { useTeams } from "../api/useTeams";
import { flynn, option } from "../text/command";
import { splitList } from "../text/format";
import { Action } from "../ui/Action";
import type { Variant } from "../ui/Button";
import { Check, SelectField } from "../ui/Choice";
import { CopyBlock } from "../ui/CopyBlock";
import { EmailField, Field, type FormValues } from "../ui/Form";
import { KIND_NAMES, TOPIC_NAMES } from "./names";

function addChannel(value: FormValues) {
  const body = {
    kind: value("kind") as ChannelKind,
    target: value("target").trim(),
    team: value("team"),
    topics: splitList(value("topics")) as Topic[],
  };
  return bodyOf(api.POST("/notification-channels", { body }));
}

export function AddChannel({ variant = "primary" }: { variant?: Variant }) {
  return (
    <Action
      label="Add channel"
      icon={Plus}
      variant={variant}
      title="Add a channel"
      description="Flynn sends one message when a problem begins, and one when it is over."
      submitLabel="Add channel"
      command={(value) =>
        flynn(
          "notification",
          "add",
          value("kind"),
          value("target"),
          option("--team", value("team")),
          option("--topics", value("topics")),
        )
      }
      run={addChannel}
      success="Added the channel."
      showResult={({ secret, kind }) =>
        kind === "webhook" && (
          <>
            <p>Your receiver can check each request's signature with this secret. It is not shown again.</p>
            <CopyBlock label="Signing secret" text={secret} />
          </>
        )
      }
    >
      <Fields />
    </Action>
  );
}

function Fields() {
  const user = useUser();
  const teams = useTeams("admin").data?.map((team) => [team, `The apps of the team ${team}`] as const) ?? [];
  const [kind, setKind] = useState("email");
  const [hasAllTopics, setAllTopics] = useState(true);

  return (
    <>
      <SelectField
        name="kind"
        label="Send by"
        options={Object.entries(KIND_NAMES)}
        value={kind}
        onChange={(event) => setKind(event.target.value)}
      />
      {kind === "email" ? (
        <EmailField name="target" autoComplete="email" />
      ) : (
        <Field name="target" label="Webhook address" type="url" placeholder="https://" />
      )}
      <SelectField
        name="team"
        label="Report on"
        options={user.is_admin ? [["", "All apps and the cluster"], ...teams] : teams}
      />
      <Check label="Report all kinds of problems" checked={hasAllTopics} onChange={() => setAllTopics(!hasAllTopics)} />
      {!hasAllTopics && (
        <fieldset className="two-columns">
          <legend>Report only</legend>
          {Object.entries(TOPIC_NAMES).map(([topic, label]) => (
            <Check key={topic} name="topics" value={topic} label={label} />
          ))}
        </fieldset>
      )}
    </>
  );
}
