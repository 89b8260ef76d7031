import type { Project, Schemas } from "../api/types";
import { AppContext } from "../app/useApp";
import { OperationRow } from "../overview/Operations";
import { projectPath } from "../shell/places";
import { Advice } from "../ui/Banner";
import { PageHeading, Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Facts } from "../ui/Table";
import { DeleteProject, ExportProject } from "./actions";
import { LinkButton } from "./LinkButton";
import { whyNotInProject } from "./permissions";
import { PreviewsLink } from "./PreviewsLink";
import { ProjectApps } from "./ProjectApps";
import { ProjectDatabases } from "./ProjectDatabases";
import { ProjectVariables } from "./ProjectVariables";
import { useProject } from "./useProject";

export function ProjectPage() {
  const { name, query } = useProject();
  const { data } = query;

  return (
    <>
      <PageHeading
        title={name}
        description={data && `A project of the team ${data.team}.`}
        actions={
          data && (
            <>
              <LinkButton to={projectPath(data, "/change")} disabledReason={whyNotInProject(data, "deploy")}>
                Change
              </LinkButton>
              <ExportProject project={data} />
              <DeleteProject project={data} />
            </>
          )
        }
      />
      <Loaded key={name} query={query}>
        {(project) => (
          <>
            {project.preview_parent && (
              <p>
                <PreviewsLink project={project} />
              </p>
            )}
            <ProjectApps apps={project.apps} />
            <LastApply project={project} />
            <ProjectDatabases databases={project.databases} />
            {project.branch && <FollowedBranch branch={project.branch} />}
            <ProjectVariables project={project} />
          </>
        )}
      </Loaded>
    </>
  );
}

function LastApply({ project: { operation, apps } }: { project: Project }) {
  if (!operation) return null;

  // An apply belongs to one of the project's apps, and is cancelled there. That app may have left the project.
  const owner = apps.find(({ summary }) => summary.id === operation.app)?.summary ?? null;

  return (
    <Section title="Last apply" description="The cluster carries out an apply, also when you close this page.">
      <ul className="flush rows">
        <AppContext value={owner}>
          <OperationRow operation={operation} alwaysShowsSteps isReadOnly={!owner} />
        </AppContext>
      </ul>
    </Section>
  );
}

function FollowedBranch({ branch }: { branch: Schemas["ProjectBranch"] }) {
  return (
    <Section title="Followed branch" description="Each push to this branch applies the project's file.">
      <Facts
        facts={{
          Repository: branch.url,
          Branch: branch.branch,
          Files: branch.files.join(", "),
          "Last push": branch.last_push ? <Advice text={branch.last_push} /> : "No push has arrived yet.",
        }}
      />
    </Section>
  );
}
