import { ofApp, POLL, useApi } from "../api/client";
import { useApp } from "../app/useApp";
import { linesOfOutput } from "../logs/lines";
import { LogView } from "../logs/LogView";
import { capitalize } from "../text/format";
import { Status } from "../ui/Badge";
import { Button } from "../ui/Button";
import { Dialog } from "../ui/Dialog";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { useParameter } from "../ui/useParameter";

const TONES = {
  starting: "busy",
  running: "busy",
  succeeded: "success",
  failed: "error",
  skipped: "neutral",
  missed: "warning",
} as const;

export function ScheduledRuns() {
  const runs = useApi("get", "/apps/{app}/scheduled-runs", ofApp(useApp()), POLL);
  const [shownRun, setShownRun] = useParameter("run");
  if (runs.isPending || runs.data?.length === 0) return null;

  return (
    <Section title="Recent runs">
      <Loaded query={runs}>
        {(rows) => (
          <Table
            label="Runs"
            rows={rows}
            rowKey={(run) => run.id}
            pageSize={10}
            columns={{
              Schedule: (run) => `Schedule ${run.schedule}`,
              Result: (run) => (
                <Detailed detail={run.reason}>
                  <Status tone={TONES[run.state]}>{capitalize(run.state)}</Status>
                </Detailed>
              ),
              Due: (run) => <Time value={run.due_at} />,
            }}
            actions={(run) => <Button onPress={() => setShownRun(String(run.id))}>Output</Button>}
          />
        )}
      </Loaded>
      {shownRun && <RunOutput id={shownRun} onClose={() => setShownRun("")} />}
    </Section>
  );
}

function RunOutput({ id, onClose }: { id: string; onClose: () => void }) {
  const run = useApi("get", "/apps/{app}/scheduled-runs/{id}", { params: { path: { app: useApp().id, id } } }, POLL);

  return (
    <Dialog title="Last lines of the run" onClose={onClose}>
      <Loaded query={run}>
        {({ output, state }) => (
          <LogView
            label="Output"
            fileName={`run-${id}`}
            lines={linesOfOutput(output)}
            status={capitalize(state)}
            isCompact
            empty={<p className="empty muted">This run has stored no output.</p>}
          />
        )}
      </Loaded>
      <div className="actions">
        <Button onPress={onClose}>Close</Button>
      </div>
    </Dialog>
  );
}
