import type { LimitUsage, TeamLimit } from "../api/types";
import { formatBytes } from "../text/format";

const GIGABYTE = 2 ** 30;

export const LIMIT_NAMES: Record<TeamLimit, string> = {
  disk: "Disk",
  apps: "Apps",
  routes: "Routes",
  "tcp-ports": "TCP ports",
  services: "Services",
  builds: "Builds at once",
  "build-minutes": "Minutes for one build",
  "test-messages": "Test messages per hour",
};

export function formatAmount(name: TeamLimit, amount: number): string {
  return name === "disk" ? formatBytes(amount) : amount.toLocaleString("en");
}

export function isReached({ used, limit }: LimitUsage): boolean {
  return typeof used === "number" && typeof limit === "number" && used >= limit;
}

/** Returns the unit in which a person types the limit, and its suffix in `flynn team quota`. */
export function unitOf(name: TeamLimit) {
  return name === "disk" ? { size: GIGABYTE, suffix: "GB" } : { size: 1, suffix: "" };
}
