import { GitPullRequest } from "lucide-react";
import { Link } from "react-router";

import { ofApp, POLL, useApi } from "../api/client";
import { useApp } from "../app/useApp";
import { PreviewsLink } from "../projects/PreviewsLink";
import { ofProject } from "../projects/useProject";
import { appPath } from "../shell/places";
import { Empty, Loaded } from "../ui/States";
import { EditSettings } from "./SettingsSection";

/** Previews come from the app's own repository, or else from the branch that its project follows. */
export function PreviewsOff() {
  const app = useApp();
  const query = useApi("get", "/apps/{app}/repository", ofApp(app), POLL);

  return (
    <Loaded query={query}>
      {(repository) =>
        repository ? <Offer branch={repository.branch} gain="an address and databases of its own" /> : <ProjectOffer />
      }
    </Loaded>
  );
}

function ProjectOffer() {
  const app = useApp();
  // An app does not name its project. The list of all projects is expensive, so only the app's project is polled.
  const projects = useApi("get", "/projects", {});
  const listed = projects.data?.find(({ apps }) => apps.some(({ summary }) => summary.id === app.id));
  const polled = useApi("get", "/projects/{project}", ofProject(listed ?? { name: "" }), {
    ...POLL,
    enabled: listed !== undefined,
  });
  const project = polled.data ?? listed;

  return (
    <Loaded query={projects}>
      {() => {
        if (project?.preview_parent && project.preview_parent !== app.name) {
          return (
            <Empty icon={GitPullRequest} title="Another app has the previews">
              <PreviewsLink project={project} />
            </Empty>
          );
        }
        if (project?.branch) {
          return <Offer branch={project.branch.branch} gain={`its own copy of the whole project ${project.name}`} />;
        }

        return (
          <Empty icon={GitPullRequest} title="Previews are off">
            To use previews, first <Link to={appPath(app, "/settings/repository")}>connect a repository</Link>.{" "}
            {project && (
              <>
                For previews of the whole project, run <code>flynn project follow</code> instead.
              </>
            )}
          </Empty>
        );
      }}
    </Loaded>
  );
}

function Offer({ branch, gain }: { branch: string; gain: string }) {
  return (
    <Empty icon={GitPullRequest} title="Previews are off" actions={<EditSettings />}>
      Each pull request for {branch} can get {gain}.
    </Empty>
  );
}
