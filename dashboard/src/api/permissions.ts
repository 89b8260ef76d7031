// Explains why a control is disabled. The controller decides; these functions return undefined for "allowed".

import type { Action, AppSummary, Role, User } from "./types";

export const ROLE_NAMES: Record<Role, string> = { viewer: "Viewer", developer: "Developer", admin: "Admin" };

export function whyNot(app: AppSummary, action: Action): string | undefined {
  if (app.actions.includes(action)) return undefined;

  const advice = `Ask an admin of the team ${app.team}.`;
  if (action === "delete" || action === "manage") return `This needs the role admin. ${advice}`;
  if (app.is_protected && action !== "operate") return `The app is protected, so this needs the role admin. ${advice}`;
  return `This needs the role developer. ${advice}`;
}

/** The API does not name the team of a deleted app, so an admin of any team may try. */
export function whyNotForDeletedApp(user: User, app: string): string | undefined {
  const isAdminOfApp = user.grants.some((grant) => grant.app === app && grant.role === "admin");
  return isAdminOfApp || hasRole(user, "admin")
    ? undefined
    : "This needs the role admin. Ask an admin of the app's team.";
}

export function whyNotAdministrator(user: User): string | undefined {
  return user.is_admin ? undefined : "Only cluster administrators can do this.";
}

/** Returns whether the person has at least this role in the team. Without a team, any team counts. */
export function hasRole(user: User, role: "developer" | "admin", team?: string): boolean {
  const grants = user.grants.filter((grant) => (team ? grant.team === team : grant.team));
  return user.is_admin || grants.some((grant) => grant.role === role || grant.role === "admin");
}

export function whyNotInTeam(user: User, role: "developer" | "admin", team?: string): string | undefined {
  if (hasRole(user, role, team)) return undefined;
  return `This needs the role ${role} in ${team ? `the team ${team}` : "a team"}. The team's admins can grant it.`;
}
