import type { DatabaseServer, Schemas } from "../api/types";
import { ENGINES } from "../settings/databases";
import { Status } from "../ui/Badge";

export function describeEngine({ provider }: DatabaseServer): string {
  return ENGINES[provider]?.server ?? provider;
}

export function PeerState({ peer: { ready } }: { peer: Schemas["PeerReport"] }) {
  return <Status tone={ready ? "success" : "error"}>{ready ? "Ready" : "Not ready"}</Status>;
}
