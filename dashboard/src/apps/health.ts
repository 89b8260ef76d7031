import type { AppHealth, AppSummary } from "../api/types";
import type { Tone } from "../ui/Badge";

const HEALTH: Record<AppHealth | "asleep", { label: string; tone: Tone }> = {
  empty: { label: "Not deployed", tone: "neutral" },
  stopped: { label: "Stopped", tone: "neutral" },
  building: { label: "Building", tone: "busy" },
  deploying: { label: "Deploying", tone: "busy" },
  starting: { label: "Starting", tone: "busy" },
  healthy: { label: "Healthy", tone: "success" },
  asleep: { label: "Asleep", tone: "neutral" },
  crashing: { label: "Crashing", tone: "error" },
};

/**
 * The API calls a sleeping app healthy. `asleep` has the app's sleeping process types. A list cannot afford that request
 * for each app, and relies on the counts: only sleep lets a healthy app lack jobs.
 */
export function describeHealth(app: Pick<AppSummary, "health" | "processes">, asleep?: readonly string[]) {
  const lacksJobs = Object.values(app.processes).some(({ running, desired }) => running < desired);
  const isAsleep = app.health === "healthy" && (asleep ? asleep.length > 0 : lacksJobs);
  const state = isAsleep ? "asleep" : app.health;
  return { state, ...HEALTH[state] };
}
