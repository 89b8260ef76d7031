import { hasRole, whyNot } from "../api/permissions";
import type { AppSummary, User } from "../api/types";

/** The team's developers work with the previews of a protected app too. */
export function whyNotUsePreviews(user: User, app: AppSummary): string | undefined {
  return hasRole(user, "developer", app.team) ? undefined : whyNot(app, "deploy");
}

/** The settings can run a command on the app's data, and pass its variables on. */
export function whyNotConfigurePreviews(app: AppSummary): string | undefined {
  return whyNot(app, "deploy") ?? whyNot(app, "run") ?? whyNot(app, "reveal");
}
