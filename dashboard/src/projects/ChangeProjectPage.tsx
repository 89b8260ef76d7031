import { PageHeading } from "../ui/Page";
import { Loaded, NotAllowed } from "../ui/States";
import { whyNotInProject } from "./permissions";
import { ProjectForm } from "./plan/ProjectForm";
import { useProject } from "./useProject";

export function ChangeProjectPage() {
  const { name, query } = useProject();

  return (
    <div className="page narrow">
      <PageHeading
        title={`Change ${name}`}
        description="Paste the project's whole file. If the project comes from a template, install the template again instead."
      />
      <Loaded query={query}>
        {(project) => {
          const reason = whyNotInProject(project, "deploy");
          return reason ? <NotAllowed>{reason}</NotAllowed> : <ProjectForm key={name} project={name} />;
        }}
      </Loaded>
    </div>
  );
}
