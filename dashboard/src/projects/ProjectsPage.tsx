import { Layers } from "lucide-react";
import { Link } from "react-router";

import { POLL, useApi } from "../api/client";
import { whyNotInTeam } from "../api/permissions";
import { useUser } from "../api/session";
import type { Project } from "../api/types";
import { OperationBadge } from "../overview/Operations";
import { projectPath } from "../shell/places";
import { Status } from "../ui/Badge";
import { PageHeading } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { LinkButton } from "./LinkButton";

export function ProjectsPage() {
  const projects = useApi("get", "/projects", {}, POLL);
  const reason = whyNotInTeam(useUser(), "developer");

  return (
    <>
      <PageHeading
        title="Projects"
        description="A project is a set of apps that one file describes. Its apps reach each other by short names."
        actions={
          <>
            <Link className="button" to="/templates">
              Templates
            </Link>
            <LinkButton to="/new-project" variant="primary" disabledReason={reason}>
              New project
            </LinkButton>
          </>
        }
      />
      <div className="card stack">
        <Loaded query={projects}>
          {(rows) => (
            <Table
              label="Projects"
              rows={rows}
              rowKey={(project) => project.name}
              empty={
                <Empty icon={Layers} title="No projects yet">
                  Choose New project to paste a Compose file, or install software from a template.
                </Empty>
              }
              columns={{
                Project: (project) => (
                  <Link to={projectPath(project)}>
                    <strong>{project.name}</strong>
                  </Link>
                ),
                Team: (project) => project.team,
                Apps: (project) => <AppCount project={project} />,
                "Last apply": ({ operation }) =>
                  operation ? (
                    <span className="inline wrap">
                      <OperationBadge state={operation.state} />
                      <Time value={operation.created_at} />
                    </span>
                  ) : (
                    <span className="muted">No recent apply</span>
                  ),
              }}
            />
          )}
        </Loaded>
      </div>
    </>
  );
}

function AppCount({ project: { apps } }: { project: Project }) {
  const crashing = apps.filter(({ summary }) => summary.health === "crashing").length;
  if (crashing === 0) return apps.length;
  return (
    <Status tone="error">
      {crashing} of {apps.length} crashing
    </Status>
  );
}
