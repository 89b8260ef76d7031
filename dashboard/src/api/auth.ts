// The endpoints for logging in. They belong to the dashboard's site, so openapi.json does not describe them.

import { send } from "./error";
import type { Invitation, Session } from "./types";

/** Shows that the person at the browser owns the account. The code is empty for a person without a second factor. */
export interface Proof {
  password: string;
  code: string;
}

interface RecoveryCodes {
  recovery_codes: string[];
}

async function request<T>(path: string, init?: RequestInit): Promise<T> {
  const response = await send(new Request(path, init));
  return (await response.json()) as T;
}

function post<T = object>(path: string, body: object): Promise<T> {
  return request(path, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
}

export const auth = {
  session: () => request<Session>("/auth/session"),
  logIn: (body: { email: string; password: string; code: string }) =>
    post<{ needs_code: boolean }>("/auth/login", body),
  logOut: () => post("/auth/logout", {}),
  invitation: (secret: string) => post<Invitation>("/auth/invitation", { secret }),
  acceptInvitation: (body: { secret: string; email: string; name: string; password: string }) =>
    post("/auth/invitation/accept", body),
  startSso: (body: { next: string; invitation: string }) => post<{ url: string }>("/auth/sso", body),
  connectSso: (proof: Proof) => post<{ url: string }>("/auth/sso/connect", proof),
  disconnectSso: (proof: Proof) => post("/auth/sso/disconnect", proof),
  requestPasswordLink: (email: string) => post("/auth/forgot", { email }),
  resetPassword: (body: { secret: string; password: string; code: string }) =>
    post<{ needs_code: boolean }>("/auth/reset", body),
  changePassword: (body: { password: string; new_password: string }) => post("/auth/password", body),
  startTotp: (password: string) => post<{ secret: string; url: string }>("/auth/totp", { password }),
  confirmTotp: (code: string) => post<RecoveryCodes>("/auth/totp/confirm", { code }),
  disableTotp: (proof: Proof) => post("/auth/totp/disable", proof),
  replaceRecoveryCodes: (proof: Proof) => post<RecoveryCodes>("/auth/recovery-codes", proof),
  authorize: (query: Record<string, string>) => post<{ code: string; redirect: string }>("/auth/authorize", query),
};
