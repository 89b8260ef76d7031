import { Download } from "lucide-react";
import { useNavigate } from "react-router";

import { api, bodyOf } from "../api/client";
import type { Project } from "../api/types";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Check } from "../ui/Choice";
import { downloadText } from "../ui/download";
import type { FormValues } from "../ui/Form";
import { whyNotInProject } from "./permissions";
import { ofProject } from "./useProject";

export function ExportProject({ project }: { project: Project }) {
  async function download() {
    const { text } = await bodyOf(api.GET("/projects/{project}/export", ofProject(project)));
    downloadText("flynn.toml", text);
  }

  return (
    <Action
      label="Export"
      icon={Download}
      disabledReason={whyNotInProject(project, "reveal")}
      title={`Export ${project.name}`}
      description="The file describes what runs today. It can contain the values of variables, so the audit log records the export."
      submitLabel="Download flynn.toml"
      command={() => `${flynn("project", "export", project.name)} > flynn.toml`}
      run={download}
      success="Exported the project."
    />
  );
}

export function DeleteProject({ project }: { project: Project }) {
  const navigate = useNavigate();

  async function deleteProject(value: FormValues) {
    const query = { keep_apps: value("keep_apps") !== "" };
    await api.DELETE("/projects/{project}", { params: { ...ofProject(project).params, query } });
    await navigate("/projects", { flushSync: true });
  }

  return (
    <Action
      label="Delete project"
      disabledReason={whyNotInProject(project, "delete")}
      title={`Delete ${project.name}`}
      description="This also deletes the project's apps, unless you keep them. You can undelete each app for seven days. Then you lose its volumes and databases."
      submitLabel="Delete project"
      isDestructive
      confirmation={project.name}
      command={(value) => flynn("project", "delete", value("keep_apps") !== "" && "--keep-apps", project.name)}
      run={deleteProject}
      success={`Deleted the project ${project.name}.`}
    >
      <p>
        Apps: <strong>{project.apps.map(({ summary }) => summary.name).join(", ")}</strong>
      </p>
      <Check
        name="keep_apps"
        label="Keep the apps"
        hint="The apps stay, but no longer reach each other or share volumes."
      />
    </Action>
  );
}
