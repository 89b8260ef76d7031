import { whyNot } from "../api/permissions";
import type { Action, Project } from "../api/types";

/** An action on a project needs the right for all of its apps. The API reports only these three rights. */
export function whyNotInProject(
  project: Project,
  action: Extract<Action, "deploy" | "reveal" | "delete">,
): string | undefined {
  if (project.is_preview && action !== "reveal") return "A preview changes and ends with its pull request or branch.";
  return project.apps.map(({ summary }) => whyNot(summary, action)).find(Boolean);
}
