import { Boxes, Plus } from "lucide-react";
import { Link } from "react-router";

import { api, POLL_SLOWLY, useApi } from "../api/client";
import { whyNotAdministrator } from "../api/permissions";
import { useUser } from "../api/session";
import { NameField } from "../apps/NameField";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { PageHeading } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Table } from "../ui/Table";
import { describeUsage } from "./quota";

export function TeamsPage() {
  const teams = useApi("get", "/teams", {}, POLL_SLOWLY);

  return (
    <>
      <PageHeading
        title="Teams"
        description="A team owns apps. A role in the team holds for all of its apps."
        actions={<NewTeam />}
      />
      <div className="card stack">
        <Loaded query={teams}>
          {(rows) => (
            <Table
              label="Teams"
              rows={rows}
              rowKey={(team) => team.name}
              empty={
                <Empty icon={Boxes} title="You are in no team">
                  Ask an admin of a team to add you.
                </Empty>
              }
              columns={{
                Team: ({ name }) => (
                  <Link to={`/teams/${name}`}>
                    <strong>{name}</strong>
                  </Link>
                ),
                Members: (team) => team.members.length,
                Apps: (team) => team.apps.length,
                Jobs: (team) => describeUsage(team, "jobs"),
                Memory: (team) => describeUsage(team, "memory_bytes"),
                Databases: (team) => describeUsage(team, "databases"),
              }}
            />
          )}
        </Loaded>
      </div>
    </>
  );
}

function NewTeam() {
  return (
    <Action
      label="New team"
      icon={Plus}
      variant="primary"
      disabledReason={whyNotAdministrator(useUser())}
      title="Create a team"
      description="The team starts without members, apps and quota."
      submitLabel="Create team"
      command={(value) => flynn("team", "create", value("name"))}
      run={(value) => api.PUT("/teams/{team}", { params: { path: { team: value("name") } } })}
      success="Created the team."
    >
      <NameField autoFocus />
    </Action>
  );
}
