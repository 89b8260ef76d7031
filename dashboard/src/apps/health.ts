import type { AppHealth } from "../api/types";
import type { Tone } from "../ui/Badge";

export const HEALTH: Record<AppHealth, { label: string; tone: Tone }> = {
  empty: { label: "Not deployed", tone: "neutral" },
  stopped: { label: "Stopped", tone: "neutral" },
  building: { label: "Building", tone: "busy" },
  deploying: { label: "Deploying", tone: "busy" },
  starting: { label: "Starting", tone: "busy" },
  healthy: { label: "Healthy", tone: "success" },
  crashing: { label: "Crashing", tone: "error" },
};
