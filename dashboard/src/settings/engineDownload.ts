// Waits while the cluster downloads a database engine for its first use.

import { api, bodyOf, ofApp } from "../api/client";
import { ApiError } from "../api/error";
import { formatBytes } from "../text/format";
import { ENGINES } from "./databases";

const POLL_INTERVAL_MS = 500;

/**
 * Calls `report` for as long as a host lacks the engine. The controller would download it for the first database too, but a
 * slow download would then outlast the timeout of that request.
 */
export async function downloadEngine(app: { id: string }, provider: string, report: (progress: string) => void) {
  // The platform itself runs on PostgreSQL.
  if (provider === "postgres") return;

  const engine = `the engine of ${ENGINES[provider]?.label ?? provider}`;
  const startedAt = performance.now();
  for (;;) {
    const body = { provider, waited_ms: Math.round(performance.now() - startedAt) };
    const download = await bodyOf(api.POST("/apps/{app}/downloads", { ...ofApp(app), body })).catch(
      (error: unknown) => {
        // The request for the database meets any other obstacle too, and explains it better.
        if (error instanceof ApiError && error.status === 400)
          throw new Error(`Cannot download ${engine}: ${error.phrase}`, { cause: error });
        return undefined;
      },
    );
    const { done_bytes = 0, total_bytes = 0, is_copying } = download ?? {};
    if (done_bytes >= total_bytes) return;

    report(
      is_copying
        ? `Copying ${engine} to the other hosts…`
        : `Downloading ${engine} for its first use: ${formatBytes(done_bytes)} of ${formatBytes(total_bytes)}…`,
    );
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
}
