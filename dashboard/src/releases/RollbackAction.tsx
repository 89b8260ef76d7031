import { Undo2 } from "lucide-react";

import { whyNot } from "../api/permissions";
import type { HistoryEntry } from "../api/types";
import { deploy } from "../app/deploy";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Differences } from "./Differences";
import { useRelease } from "./useRelease";

export function RollbackAction({ entry }: { entry: HistoryEntry }) {
  const app = useApp();
  const version = `v${entry.number}`;
  const isReplaced = entry.status === "replaced";

  // Variables and databases make releases before the first deploy, and those have no code.
  const release = useRelease(entry.release, isReplaced);
  if (!isReplaced || !release.data?.artifacts?.length) return null;

  return (
    <Action
      label="Roll back"
      icon={Undo2}
      disabledReason={
        whyNot(app, "deploy") ?? (entry.release === app.release ? "The app runs this release already." : undefined)
      }
      title={`Roll back to ${version}`}
      description={`The app gets the code and the variables of ${version} again. Scheduled jobs, and the data in databases and volumes, stay as they are.`}
      submitLabel="Roll back"
      command={() => flynnApp(app, "release", "rollback", version)}
      run={() => deploy(app, entry.release)}
      success={`Rolled back to ${version}.`}
    >
      <Differences from={app.release} to={entry.release} />
    </Action>
  );
}
