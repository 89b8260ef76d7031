import { Link } from "react-router";

import { PageHeading } from "../ui/Page";
import { NewProjectForm } from "./plan/ProjectForm";

export function NewProjectPage() {
  return (
    <div className="page narrow">
      <PageHeading
        title="New project"
        description={
          <>
            Paste a file, or <Link to="/templates">choose a template</Link>. You see the plan before anything changes.
          </>
        }
      />
      <NewProjectForm />
    </div>
  );
}
