import type { ReactNode } from "react";

import type { Activity } from "../api/types";
import { Advice, Banner } from "../ui/Banner";

export const ACTIVITY_STATES = {
  running: ["busy", "in progress"],
  done: ["success", "finished"],
  blocked: ["warning", "blocked"],
  failed: ["error", "failed"],
} as const;

interface Props {
  name: "Drain" | "Removal" | "Patch" | "Update";
  activity: Activity | null | undefined;
  actions?: ReactNode;
}

/** The current step of the hosts' work, or how that work has ended. */
export function ActivityBanner({ name, activity, actions }: Props) {
  if (!activity) return null;
  const [tone, label] = ACTIVITY_STATES[activity.state];

  return (
    <Banner tone={tone} title={`${name} ${label}`} actions={actions}>
      <Advice text={activity.text} />
    </Banner>
  );
}
