import { useEffect, useMemo, useState } from "react";

import { refreshAll } from "../api/cache";
import { followStream } from "../api/stream";
import type { Schemas } from "../api/types";
import { linesOfOutput } from "../logs/lines";
import { LogView } from "../logs/LogView";

/** Shows a build's output, and follows it until the build ends. */
export function BuildLog({ appId, buildId }: { appId: string; buildId: string }) {
  const [output, setOutput] = useState("");
  const [state, setState] = useState("Connecting…");

  useEffect(() => {
    const stop = followStream(`/apps/${appId}/builds/${buildId}/log`, {
      onOpen() {
        setOutput("");
        setState("Following the build");
      },
      onInterrupt: () => setState("Reconnecting…"),
      onMessage(data) {
        const { text, ended } = data as Schemas["BuildOutput"];
        setOutput((previous) => previous + text);
        if (!ended) return;

        stop();
        setState("Build log");
        void refreshAll();
      },
    });
    return stop;
  }, [appId, buildId]);

  const lines = useMemo(() => linesOfOutput(output), [output]);
  return (
    <LogView
      label="Build log"
      fileName={`build-${buildId}`}
      lines={lines}
      status={state}
      isCompact
      empty={<p className="empty muted">There is no output so far.</p>}
    />
  );
}
