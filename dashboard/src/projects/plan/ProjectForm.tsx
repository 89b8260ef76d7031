import { useMutation } from "@tanstack/react-query";

import { whyNotInTeam } from "../../api/permissions";
import { useUser } from "../../api/session";
import { useTeams } from "../../api/useTeams";
import { parseVariables } from "../../apps/firstSettings";
import { NameField } from "../../apps/NameField";
import { SelectField } from "../../ui/Choice";
import { Field, Form, type FormValues } from "../../ui/Form";
import { Loaded, NotAllowed } from "../../ui/States";
import { fetchPlan } from "./fetchPlan";
import { PlanReview } from "./PlanReview";
import { pastedFile } from "./request";

const MAX_NAME_LENGTH = 40;

interface Props {
  /** `CATALOGUE/NAME`. Without a template, the form asks for a file. */
  template?: string;
  /** The name of the existing project to change. */
  project?: string;
  teams?: string[];
}

/** The form for a project that may not exist yet, which needs a role in a team. */
export function NewProjectForm({ template }: Pick<Props, "template">) {
  const reason = whyNotInTeam(useUser(), "developer");
  const teams = useTeams("developer");

  if (reason) return <NotAllowed>{reason}</NotAllowed>;
  return <Loaded query={teams}>{(names) => <ProjectForm template={template} teams={names} />}</Loaded>;
}

/** Asks for a project's settings, and shows their plan below. */
export function ProjectForm({ template, project, teams = [] }: Props) {
  const planning = useMutation({
    mutationFn: async (value: FormValues) =>
      fetchPlan({
        ...(template ? { template } : pastedFile(value("file"))),
        project: project ?? value("name"),
        team: value("team"),
        env: await parseVariables(value("variables")),
      }),
  });

  return (
    <>
      {/* Any edit drops the plan and its approvals, also if the plan is still on its way. */}
      <div className="card" onChange={() => planning.reset()}>
        <Form
          mutation={planning}
          submitLabel="Show plan"
          variant={planning.data ? "secondary" : "primary"}
          onSubmit={planning.mutate}
        >
          {!template && (
            <Field
              name="file"
              label="Compose file or flynn.toml"
              rows={14}
              placeholder={'services:\n  web:\n    image: nginx\n    ports: ["80:80"]'}
              hint="If the file builds or mounts files from your computer, use flynn apply instead."
            />
          )}
          {!project && (
            <div className="field-row">
              <NameField
                isRequired={!template}
                maxLength={MAX_NAME_LENGTH}
                placeholder={template?.split("/").at(-1) ?? "my-project"}
                hint="If a project has this name already, the plan changes that project."
              />
              {teams.length > 1 && <SelectField name="team" label="Team" options={teams} />}
            </div>
          )}
          <Field
            name="variables"
            label="Variables"
            rows={3}
            isRequired={false}
            placeholder="LOG_LEVEL=info"
            hint="Write one NAME=value on each line. The project keeps its variables, so you give each only once."
          />
        </Form>
      </div>
      {planning.data && <PlanReview key={planning.submittedAt} initial={planning.data} />}
    </>
  );
}
