import { SquareTerminal } from "lucide-react";
import { useEffect, useRef, useState } from "react";

import { whyNot } from "../api/permissions";
import { jobName, useActiveJobs } from "../app/jobs";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { capitalize, sentence } from "../text/format";
import { Status } from "../ui/Badge";
import { Button } from "../ui/Button";
import { Check, Select } from "../ui/Choice";
import { Command } from "../ui/Command";
import { LeaveGuard } from "../ui/LeaveGuard";
import { Notice } from "../ui/Notice";
import { Empty, NotAllowed } from "../ui/States";
import { useParameter } from "../ui/useParameter";
import type { SessionState } from "./session";
import "./terminal.css";

const TONES = { connecting: "busy", connected: "success", ended: "neutral", failed: "error" } as const;

export function TerminalPage() {
  const app = useApp();
  const reason = whyNot(app, "run");
  if (reason)
    return (
      <div className="card">
        <NotAllowed>{reason}</NotAllowed>
      </div>
    );
  if (app.health === "empty")
    return (
      <div className="card">
        <Empty icon={SquareTerminal} title="Deploy the app first">
          A shell runs with the app's code and variables.
        </Empty>
      </div>
    );
  return <Console />;
}

function Console() {
  const app = useApp();
  const [job, setJob] = useParameter("job");
  const [screenReaderMode, setScreenReaderMode] = useState(false);
  const screen = useRef<HTMLDivElement>(null);
  const toolbar = useRef<HTMLDivElement>(null);

  // Only a click sets this. A link from another site must not be able to start a job.
  const [request, setRequest] = useState<{ job: string; screenReaderMode: boolean } | null>(null);
  const [state, setState] = useState<SessionState | null>(null);
  const isOpen = state?.name === "connecting" || state?.name === "connected";

  useEffect(() => {
    const element = screen.current;
    if (!request || !element) return;

    let isWanted = true;
    let close: (() => void) | undefined;
    const onLeave = () => toolbar.current?.querySelector("button")?.focus();
    import("./session")
      .then(({ openSession }) => {
        if (isWanted) close = openSession(element, { ...request, appId: app.id, onState: setState, onLeave });
      })
      .catch(() => setState({ name: "failed", message: "cannot load the terminal: reload the page" }));

    return () => {
      isWanted = false;
      close?.();
    };
  }, [app.id, request]);

  function toggle() {
    setRequest(isOpen ? null : { job, screenReaderMode });
    setState(isOpen ? null : { name: "connecting" });
  }

  return (
    <div className="stack">
      <div ref={toolbar} className="toolbar">
        <JobSelect job={job} isDisabled={isOpen} onChange={setJob} />
        <Button variant={isOpen ? "secondary" : "primary"} onPress={toggle}>
          {isOpen ? "Close shell" : "Open shell"}
        </Button>
        <span role="status">
          {state && (
            <Status tone={TONES[state.name]}>{state.name === "ended" ? state.message : capitalize(state.name)}</Status>
          )}
        </span>
        <div className="push-right">
          {isOpen ? (
            <span className="hint">Shift-Tab leaves the terminal.</span>
          ) : (
            <Check
              label="Screen reader mode"
              checked={screenReaderMode}
              onChange={() => setScreenReaderMode(!screenReaderMode)}
            />
          )}
        </div>
      </div>
      {state?.name === "failed" && <Notice tone="error">{sentence(state.message)}</Notice>}
      {request ? (
        <div className="terminal-frame">
          <div ref={screen} />
        </div>
      ) : (
        <div className="card terminal-placeholder">
          <Empty icon={SquareTerminal} title={job ? "A shell in a running job" : "A shell in a new job"}>
            {job
              ? "The shell shares the files and the memory of the job, so your commands can affect visitors."
              : "The job has the app's code and variables, and gets no requests. Its files are lost when the shell ends."}
          </Empty>
        </div>
      )}
      <Command text={job ? flynnApp(app, "exec", job) : flynnApp(app, "run", "bash")} />
      {isOpen && (
        <LeaveGuard title="Close the shell?" loss="Leaving this page ends the shell and the commands that run in it." />
      )}
    </div>
  );
}

function JobSelect({
  job,
  isDisabled,
  onChange,
}: {
  job: string;
  isDisabled: boolean;
  onChange: (job: string) => void;
}) {
  const jobs = useActiveJobs();
  const options = new Map([["", "In a new job"]]);
  if (job) options.set(job, jobs.data ? "In a job that does not run" : "Loading…");
  for (const running of jobs.data ?? []) {
    if (running.id && running.state === "up") options.set(running.id, `In ${jobName(running)}`);
  }
  return (
    <Select
      label="Job"
      options={[...options]}
      value={job}
      disabled={isDisabled}
      onChange={(event) => onChange(event.target.value)}
    />
  );
}
