import { Container, GitBranch, Sparkles } from "lucide-react";

import type { Source } from "../api/types";
import { flynnApp, option } from "../text/command";
import { Check } from "../ui/Choice";
import { Field, type FormValues } from "../ui/Form";

export const SOURCE_KINDS = [
  { value: "git", label: "Git repository", icon: GitBranch },
  { value: "image", label: "Image", icon: Container },
  { value: "example", label: "Example", icon: Sparkles },
] as const;

export function readSource(kind: Source["kind"], value: FormValues): Source {
  return { kind, location: value("location").trim(), branch: value("branch").trim() };
}

export function deployCommand(app: { name: string }, { kind, location, branch }: Source): string {
  return kind === "push" ? "git push flynn main" : flynnApp(app, "deploy", kind, location, option("--branch", branch));
}

export function SourceFields({
  kind,
  initial,
  needsBranch = false,
}: {
  kind: Source["kind"];
  initial?: Source;
  needsBranch?: boolean;
}) {
  switch (kind) {
    case "git":
      return (
        <div className="field-row">
          <Field
            name="location"
            label="Git address"
            placeholder="https://git.example.com/shop.git"
            defaultValue={initial?.location}
          />
          <Field name="branch" label="Branch" isRequired={needsBranch} defaultValue={initial?.branch} />
        </div>
      );
    case "image":
      return (
        <Field
          name="location"
          label="Image reference"
          placeholder="registry.example.com/shop:1.0"
          defaultValue={initial?.location}
        />
      );
    case "example":
      return (
        <fieldset>
          <legend>Choose an example</legend>
          <Check
            type="radio"
            name="location"
            value="welcome"
            label="Welcome"
            hint="A tiny web server that shows the variable GREETING and logs each request."
            defaultChecked={initial?.location !== "static"}
          />
          <Check
            type="radio"
            name="location"
            value="static"
            label="Static site"
            hint="A site of plain files."
            defaultChecked={initial?.location === "static"}
          />
        </fieldset>
      );
    case "push":
      return <p className="muted">The app starts empty. The next page shows how to push your code with git.</p>;
  }
}
