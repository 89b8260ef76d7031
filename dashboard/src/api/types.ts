// The fields that the pages use. crates/base/types/src/access.rs defines users, grants and invitations.

export type Role = "viewer" | "developer" | "admin";

/** A role in either a team or a single app. The other name is empty. */
export interface Grant {
  role: Role;
  team: string;
  app: string;
}

export interface User {
  email: string;
  name: string;
  is_admin: boolean;
  has_password: boolean;
  has_second_factor: boolean;
  has_single_sign_on: boolean;
  grants: Grant[];
}

export interface Invitation extends Grant {
  email: string;
  is_admin: boolean;
  is_reset: boolean;
  invited_by: string;
}

export interface Client {
  os: "linux" | "darwin" | "windows";
  arch: "amd64" | "arm64";
  url: string;
}

export interface Session {
  user: User | null;
  has_sso: boolean;
  login_command: string;
  clients: Client[];
}
