import type { HistoryEntry } from "../api/types";
import { Badge } from "../ui/Badge";

const STATUSES = {
  current: ["success", "Current"],
  deploying: ["busy", "Deploying"],
  failed: ["error", "Failed"],
  replaced: ["neutral", "Replaced"],
  created: ["neutral", "Not deployed"],
} as const;

export function ReleaseStatus({ entry }: { entry: HistoryEntry }) {
  const [tone, label] = STATUSES[entry.status];
  return <Badge tone={tone}>{label}</Badge>;
}
