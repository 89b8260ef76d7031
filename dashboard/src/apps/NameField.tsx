import type { ComponentProps } from "react";

import { Field } from "../ui/Form";

const RULE = "Use lower-case letters and digits, with single dashes between them.";

/** The name of an app, a team, a project or a catalogue. */
export function NameField(props: Partial<ComponentProps<typeof Field>>) {
  const isOptional = props.isRequired === false;

  return (
    <Field
      name="name"
      label="Name"
      hint={RULE}
      validate={(name) => ((isOptional && !name) || /^[a-z\d]+(-[a-z\d]+)*$/.test(name) ? null : RULE)}
      {...props}
    />
  );
}
