import { Link, useNavigate, useParams } from "react-router";

import { api, POLL_SLOWLY, useApi } from "../api/client";
import { hasRole, whyNotAdministrator } from "../api/permissions";
import { useUser } from "../api/session";
import type { Team } from "../api/types";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Field, type FormValues } from "../ui/Form";
import { PageHeading, Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Facts } from "../ui/Table";
import { AddMember, Members } from "./Members";
import { NewToken } from "./NewToken";
import { describeUsage } from "./quota";
import { teamScope } from "./scope";
import { TeamRules } from "./TeamRules";
import { Tokens } from "./Tokens";

const MEGABYTE = 2 ** 20;

export function TeamPage() {
  const { team: name = "" } = useParams();
  const query = useApi("get", "/teams/{team}", { params: { path: { team: name } } }, POLL_SLOWLY);
  const user = useUser();
  const scope = teamScope(name, user);

  return (
    <>
      <PageHeading
        title={`Team ${query.data?.name ?? ""}`}
        actions={
          query.data && (
            <>
              <Link className="button" to={`/?team=${name}`}>
                Show apps
              </Link>
              <SetQuota team={query.data} />
              <DeleteTeam team={query.data} />
            </>
          )
        }
      />
      <Loaded query={query}>
        {(team) => (
          <>
            <Facts
              look="figures"
              facts={{
                Apps: String(team.apps.length),
                Jobs: describeUsage(team, "jobs"),
                Memory: describeUsage(team, "memory_bytes"),
                Databases: describeUsage(team, "databases"),
              }}
            />
            <Section title="Members" actions={<AddMember scope={scope} />}>
              <Members scope={scope} grants={team.members} />
            </Section>
            {hasRole(user, "admin", name) && (
              <Section
                title="Tokens"
                description="These tokens belong to the team, so they keep working when a member leaves."
                actions={<NewToken team={name} />}
              >
                <Tokens team={name} />
              </Section>
            )}
            <TeamRules team={name} />
          </>
        )}
      </Loaded>
    </>
  );
}

function SetQuota({ team: { name, quota } }: { team: Team }) {
  function save(value: FormValues) {
    const limit = (field: string, unit = 1) => (value(field) ? Number(value(field)) * unit : null);
    return api.PUT("/teams/{team}/quota", {
      params: { path: { team: name } },
      body: { memory_bytes: limit("memory", MEGABYTE), jobs: limit("jobs"), databases: limit("databases") },
    });
  }

  function command(value: FormValues) {
    const word = (field: string, unit = "") => `${field}=${value(field) ? value(field) + unit : "none"}`;
    return flynn("team", "quota", name, word("memory", "MB"), word("jobs"), word("databases"));
  }

  return (
    <Action
      label="Set quota"
      disabledReason={whyNotAdministrator(useUser())}
      title={`Set the quota of ${name}`}
      description="The team cannot grow beyond these limits. Memory is the sum of the jobs' memory limits."
      submitLabel="Save quota"
      command={command}
      run={save}
      success="Saved the quota."
    >
      <LimitField
        name="memory"
        label="Memory in MB"
        limit={quota.memory_bytes && Math.ceil(quota.memory_bytes / MEGABYTE)}
      />
      <LimitField name="jobs" label="Jobs" limit={quota.jobs} />
      <LimitField name="databases" label="Databases" limit={quota.databases} />
    </Action>
  );
}

function LimitField({ limit, ...field }: { name: string; label: string; limit: number | null | undefined }) {
  return (
    <Field
      {...field}
      inputMode="numeric"
      isRequired={false}
      placeholder="No limit"
      defaultValue={limit?.toString()}
      validate={(text) => (/^\d*$/.test(text) ? null : "Enter a whole number.")}
    />
  );
}

function DeleteTeam({ team: { name, apps } }: { team: Team }) {
  const navigate = useNavigate();
  const reason =
    whyNotAdministrator(useUser()) ?? (apps.length > 0 ? "Move or delete the team's apps first." : undefined);
  if (name === "default") return null;

  async function deleteTeam() {
    await api.DELETE("/teams/{team}", { params: { path: { team: name } } });
    await navigate("/teams", { flushSync: true });
  }

  return (
    <Action
      label="Delete team"
      disabledReason={reason}
      title={`Delete ${name}`}
      description="The team's roles, invitations, tokens, quota and reserved domains are lost. Its members keep their accounts."
      submitLabel="Delete team"
      isDestructive
      command={() => flynn("team", "delete", name)}
      run={deleteTeam}
      success={`Deleted ${name}.`}
    />
  );
}
