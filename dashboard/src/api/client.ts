import type { Invitation, Session } from "./types";

const REQUEST_TIMEOUT_MS = 30_000;

/** A failed request. The message is a whole sentence, and the status is 0 if there was no response. */
export class ApiError extends Error {
  readonly status: number;
  readonly field: string | undefined;

  constructor(status: number, phrase: string, field?: string) {
    super(`${phrase.charAt(0).toUpperCase()}${phrase.slice(1)}.`);
    this.status = status;
    this.field = field;
  }
}

interface ErrorBody {
  message?: string;
  detail?: { field?: string };
}

async function request<T>(path: string, init?: RequestInit): Promise<T> {
  let response;
  try {
    response = await fetch(path, { ...init, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
  } catch {
    throw new ApiError(0, "cannot reach the cluster: check your connection and try again");
  }

  // The router answers in plain text while the controller is down.
  const body: unknown = await response.json().catch(() => null);
  if (response.ok && body !== null) return body as T;

  const error = body as ErrorBody | null;
  const fallback = `the cluster is not available (HTTP ${response.status}): try again in a moment`;
  throw new ApiError(response.status, error?.message ?? fallback, error?.detail?.field);
}

function post<T = object>(path: string, body: object): Promise<T> {
  return request(path, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
}

export const api = {
  session: () => request<Session>("/auth/session"),
  logIn: (body: { email: string; password: string; code: string }) =>
    post<{ needs_code: boolean }>("/auth/login", body),
  logOut: () => post("/auth/logout", {}),
  invitation: (secret: string) => post<Invitation>("/auth/invitation", { secret }),
  acceptInvitation: (body: { secret: string; email: string; name: string; password: string }) =>
    post("/auth/invitation/accept", body),
  startSso: (body: { next: string; invitation: string }) => post<{ url: string }>("/auth/sso", body),
  changePassword: (body: { password: string; new_password: string }) => post("/auth/password", body),
  startTotp: (password: string) => post<{ secret: string; url: string }>("/auth/totp", { password }),
  confirmTotp: (code: string) => post("/auth/totp/confirm", { code }),
  disableTotp: (body: { password: string; code: string }) => post("/auth/totp/disable", body),
  authorize: (query: Record<string, string>) => post<{ code: string; redirect: string }>("/auth/authorize", query),
};
