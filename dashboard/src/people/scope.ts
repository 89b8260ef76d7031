import { api } from "../api/client";
import { whyNot, whyNotInTeam } from "../api/permissions";
import type { AppSummary, Role, User } from "../api/types";
import { flynn, flynnApp } from "../text/command";

/** A team or a single app, as a place in which people have roles. */
export interface Scope {
  kind: "team" | "app";
  name: string;
  disabledReason: string | undefined;
  grant: (email: string, role: Role) => Promise<unknown>;
  revoke: (email: string) => Promise<unknown>;
  grantCommand: (email: string, role: string) => string;
  revokeCommand: (email: string, rotates: boolean) => string;
}

export function teamScope(team: string, user: User): Scope {
  return {
    kind: "team",
    name: team,
    disabledReason: whyNotInTeam(user, "admin", team),
    grant: (email, role) =>
      api.PUT("/teams/{team}/members/{email}", { params: { path: { team, email } }, body: { role } }),
    revoke: (email) => api.DELETE("/teams/{team}/members/{email}", { params: { path: { team, email } } }),
    grantCommand: (email, role) => flynn("team", "add", "--role", role, team, email),
    revokeCommand: (email, rotates) => flynn("team", "remove", rotates && "--rotate", team, email),
  };
}

export function appScope(app: AppSummary): Scope {
  return {
    kind: "app",
    name: app.name,
    disabledReason: whyNot(app, "manage"),
    grant: (email, role) =>
      api.PUT("/apps/{app}/access/{email}", { params: { path: { app: app.id, email } }, body: { role } }),
    revoke: (email) => api.DELETE("/apps/{app}/access/{email}", { params: { path: { app: app.id, email } } }),
    grantCommand: (email, role) => flynnApp(app, "access", "add", "--role", role, email),
    revokeCommand: (email, rotates) => flynnApp(app, "access", "remove", rotates && "--rotate", email),
  };
}
