import { api, ofApp, POLL, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { Operation, OperationState, StepState } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { capitalize, formatBytes } from "../text/format";
import { Action } from "../ui/Action";
import { Badge, Status, type Tone } from "../ui/Badge";
import { Advice } from "../ui/Banner";
import { Section } from "../ui/Page";
import { Time } from "../ui/Time";
import "./overview.css";

/** Progress causes no events. */
export const ACTIVE_POLL_INTERVAL_MS = 1000;
/** Older operations are shown only while they are unfinished. `flynn operation` lists all. */
const SHOWN_OPERATIONS = 3;

const TONES: Record<OperationState, Tone> = {
  running: "busy",
  undoing: "warning",
  succeeded: "success",
  failed: "error",
  cancelled: "neutral",
};

const STEP_TONES: Record<StepState, Tone> = {
  pending: "neutral",
  running: "busy",
  done: "success",
  undoing: "warning",
  undone: "neutral",
  failed: "error",
};

export function isActive({ state }: Operation): boolean {
  return state === "running" || state === "undoing";
}

/** Returns an app's operations, the newest first. Waits while the app is not known. */
export function useOperations(app: { id: string } | undefined) {
  return useApi("get", "/apps/{app}/operations", ofApp(app ?? { id: "" }), {
    enabled: app !== undefined,
    refetchInterval: ({ state }) => (state.data?.some(isActive) ? ACTIVE_POLL_INTERVAL_MS : POLL.refetchInterval),
  });
}

/** The app's latest long operations, such as the move of a database. Shows nothing if there are none. */
export function Operations({ kind }: { kind?: string }) {
  const { data } = useOperations(useApp());
  const shown = (data ?? [])
    .filter((operation) => !kind || operation.kind === kind)
    .filter((operation, index) => index < SHOWN_OPERATIONS || isActive(operation));
  if (shown.length === 0) return null;

  return (
    <Section title="Operations" description="The cluster carries these out, also when you close this page.">
      <ul className="flush rows">
        {shown.map((operation) => (
          <OperationRow key={operation.id} operation={operation} />
        ))}
      </ul>
    </Section>
  );
}

export function OperationBadge({ state }: { state: OperationState }) {
  return <Badge tone={TONES[state]}>{capitalize(state)}</Badge>;
}

interface RowProps {
  operation: Operation;
  /** Keeps the steps after the operation has ended. */
  alwaysShowsSteps?: boolean;
  /** Omits the button that cancels, which needs the operation's app in `AppContext`. */
  isReadOnly?: boolean;
}

export function OperationRow({ operation, alwaysShowsSteps = false, isReadOnly = false }: RowProps) {
  const { description, state, author, created_at, error, messages } = operation;

  return (
    <li className="operation">
      <div className="row">
        <div className="grow">
          <span className="inline wrap" role="status">
            <strong>{description}</strong>
            <OperationBadge state={state} />
          </span>
          <div className="hint">
            Started <Time value={created_at} />
            {author && ` by ${author}`}
          </div>
        </div>
        {state === "running" && !isReadOnly && <CancelOperation operation={operation} />}
      </div>
      {(alwaysShowsSteps || isActive(operation)) && <Steps operation={operation} />}
      {[error, ...messages].filter(Boolean).map((text) => (
        <p key={text}>
          <Advice text={text} />
        </p>
      ))}
    </li>
  );
}

function Steps({ operation: { steps, progress_bytes, retry_reason } }: { operation: Operation }) {
  return (
    <ol aria-label="Steps">
      {steps.map(({ name, description, state }) => {
        const isCurrent = state === "running" || state === "undoing";
        return (
          <li key={name} aria-current={isCurrent ? "step" : undefined}>
            <Status tone={STEP_TONES[state]}>{description}</Status>{" "}
            <span className="hint">
              {state}
              {isCurrent && progress_bytes > 0 && `, ${formatBytes(progress_bytes)} so far`}
              {isCurrent && retry_reason && `, trying again: ${retry_reason}`}
            </span>
          </li>
        );
      })}
    </ol>
  );
}

function CancelOperation({ operation: { id, description, can_cancel } }: { operation: Operation }) {
  const app = useApp();
  const tooLate = can_cancel ? undefined : "The operation has made a change that cannot be undone.";

  return (
    <Action
      label="Cancel operation"
      disabledReason={whyNot(app, "deploy") ?? tooLate}
      title={`Cancel “${description}”`}
      description="Flynn stops the current step and undoes the earlier ones. The app continues as it was before."
      submitLabel="Stop and undo"
      cancelLabel="Keep running"
      isDestructive
      command={() => flynnApp(app, "operation", "cancel", id)}
      run={() => api.DELETE("/apps/{app}/operations/{id}", { params: { path: { app: app.id, id } } })}
      success="Undoing the operation."
    />
  );
}
