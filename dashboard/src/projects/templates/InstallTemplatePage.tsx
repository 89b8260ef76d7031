import { Navigate } from "react-router";

import { PageHeading } from "../../ui/Page";
import { useParameter } from "../../ui/useParameter";
import { NewProjectForm } from "../plan/ProjectForm";

export function InstallTemplatePage() {
  const [template] = useParameter("template");
  if (!template) return <Navigate replace to="/templates" />;

  return (
    <div className="page narrow">
      <PageHeading
        title={`Install ${template}`}
        description="The template becomes a project. You see the plan before anything changes."
      />
      <NewProjectForm key={template} template={template} />
    </div>
  );
}
