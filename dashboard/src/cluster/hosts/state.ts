import type { HostReport, Maintenance } from "../../api/types";
import { capitalize } from "../../text/format";
import type { Tone } from "../../ui/Badge";

const TONES: Partial<Record<string, Tone>> = {
  active: "success",
  joining: "busy",
  draining: "warning",
  down: "error",
  lost: "error",
};

/** The report calls a host draining until the drain is undone, and removed as soon as its removal begins. */
export function describeState({ id, state }: HostReport, maintenance?: Maintenance): { tone: Tone; label: string } {
  if (maintenance?.removals[id]?.state === "running") return { tone: "busy", label: "Being removed" };
  if (state === "draining" && maintenance?.drains[id]?.state === "done") return { tone: "neutral", label: "Drained" };
  return { tone: TONES[state] ?? "neutral", label: capitalize(state) };
}
