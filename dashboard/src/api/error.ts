import { sentence } from "../text/format";

/** The slowest request starts a drain, for which the controller waits up to 80 seconds. */
const REQUEST_TIMEOUT_MS = 90_000;

/** A failed request. The message is a whole sentence, and the status is 0 if there was no response. */
export class ApiError extends Error {
  readonly status: number;
  readonly field: string | undefined;
  /** The message as the controller has sent it. */
  readonly phrase: string;

  constructor(status: number, phrase: string, field?: string) {
    super(sentence(phrase));
    this.status = status;
    this.field = field;
    this.phrase = phrase;
  }
}

interface ErrorBody {
  message?: string;
  detail?: { field?: string };
}

export function hasStatus(error: unknown, ...statuses: number[]): boolean {
  return error instanceof ApiError && statuses.includes(error.status);
}

export function isTemporary(error: unknown): boolean {
  return hasStatus(error, 0, 502, 503, 504);
}

/** Sends a request, and throws an `ApiError` unless it succeeds. */
export async function send(request: Request): Promise<Response> {
  let response;
  try {
    response = await fetch(request, {
      signal: AbortSignal.any([request.signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]),
    });
  } catch {
    throw new ApiError(0, "cannot reach the cluster: check your connection and try again");
  }
  if (response.ok) return response;

  // A 404 may have no body, and the router answers in plain text while the controller is down.
  const error = (await response.json().catch(() => null)) as ErrorBody | null;
  const fallback =
    response.status === 404
      ? "this does not exist, or you have no role for it"
      : `the cluster is not available (HTTP ${response.status}): try again in a moment`;
  throw new ApiError(response.status, error?.message ?? fallback, error?.detail?.field);
}
