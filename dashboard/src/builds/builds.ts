import { ofApp, POLL, useApi } from "../api/client";
import type { Build, BuildState, Source } from "../api/types";
import { useApp } from "../app/useApp";
import type { Tone } from "../ui/Badge";

export const BUILD_TONES: Record<BuildState, Tone> = {
  queued: "busy",
  running: "busy",
  succeeded: "success",
  failed: "error",
  cancelled: "neutral",
};

export function useBuilds() {
  return useApi("get", "/apps/{app}/builds", ofApp(useApp()), POLL);
}

export function isActive(build: Build): boolean {
  return build.state === "queued" || build.state === "running";
}

export function describeSource({ kind, location, branch }: Source): string {
  if (kind === "push") return "Pushed code";
  if (kind === "example") return `Example ${location}`;
  return (location || "Connected repository") + (branch && ` (${branch})`);
}
