import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { useNavigate } from "react-router";

import { api, bodyOf } from "../../api/client";
import { hasStatus } from "../../api/error";
import type { ProjectPlan } from "../../api/types";
import { projectPath } from "../../shell/places";
import { plural } from "../../text/format";
import { Check } from "../../ui/Choice";
import { Form } from "../../ui/Form";
import { ErrorNotice } from "../../ui/Notice";
import { Section } from "../../ui/Page";
import { toast } from "../../ui/toast";
import { useAction } from "../../ui/useAction";
import { fetchPlan, type Planned } from "./fetchPlan";
import { Changes, FileNotices, KeptSettings } from "./PlanDetails";
import { applyCommand } from "./request";

/** Shows a plan, asks its questions, and applies it. */
export function PlanReview({ initial }: { initial: Planned }) {
  const navigate = useNavigate();
  const [{ request, plan }, setPlanned] = useState(initial);
  const [questions, setQuestions] = useState(initial.plan.questions);

  const replanning = useMutation({ mutationFn: (approve: string[]) => fetchPlan({ ...request, approve }) });
  // After a failure, the boxes go back to the answers of the plan that is shown.
  const approved = replanning.isPending ? replanning.variables : (request.approve ?? []);

  function replan(approve: string[]) {
    replanning.mutate(approve, {
      onSuccess(next) {
        setPlanned(next);
        // A plan omits the approved questions. Their boxes stay, so that the person can take an answer back.
        const added = next.plan.questions.filter(({ id }) => !questions.some((known) => known.id === id));
        setQuestions([...questions, ...added]);
      },
    });
  }

  const applying = useAction(
    `Apply the project ${plan.project}`,
    () => bodyOf(api.POST("/projects", { body: { ...request, digest: plan.digest } })),
    ({ project, operation }, isOpen) => {
      toast(operation ? `Applying the project ${project}.` : `The project ${project} is up to date.`);
      if (isOpen) void navigate(projectPath({ name: project }));
    },
  );
  const isApplying = applying.isPending || applying.isSuccess;

  /** If somebody else has changed the project, the next attempt needs a new plan. */
  function replanAfterConflict(error: Error) {
    if (hasStatus(error, 409)) replan(approved);
  }

  return (
    <div ref={focus} tabIndex={-1}>
      <Section title="Plan" description={<span role="status">{summarize(plan)}</span>}>
        <FileNotices title="Refusals" notices={plan.refusals} isError />
        <FileNotices title="Notes" notices={plan.notes} />
        {questions.length > 0 && (
          <fieldset disabled={isApplying}>
            <legend>Only with your approval</legend>
            {questions.map(({ id, text }) => (
              <Check
                key={id}
                label={text}
                checked={approved.includes(id)}
                onChange={({ target }) =>
                  replan(target.checked ? [...approved, id] : approved.filter((other) => other !== id))
                }
              />
            ))}
          </fieldset>
        )}
        <ErrorNotice error={replanning.error} />
        {plan.refusals.length === 0 && (
          <Form
            mutation={{ isPending: isApplying || replanning.isPending, error: applying.error }}
            submitLabel="Apply plan"
            command={() => applyCommand(request)}
            onSubmit={(value) => applying.mutate(value, { onError: replanAfterConflict })}
          >
            <Changes changes={plan.changes} />
            <KeptSettings kept={plan.kept} />
          </Form>
        )}
      </Section>
    </div>
  );
}

/** The plan appears below a long form, often outside of the window. */
function focus(element: HTMLElement | null) {
  element?.focus({ preventScroll: true });
  element?.scrollIntoView({ block: "nearest" });
}

function summarize({ project, is_new, refusals, changes }: ProjectPlan): string {
  if (refusals.length > 0) return "Flynn cannot apply this plan. Nothing has changed.";
  if (changes.length === 0) return `No changes: the project ${project} is as the file describes it.`;
  if (is_new) return `This creates the project ${project}.`;
  return `This makes ${plural(changes.length, "change")} to the existing project ${project}.`;
}
