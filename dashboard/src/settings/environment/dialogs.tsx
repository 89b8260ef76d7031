import { useMutation } from "@tanstack/react-query";

import { api, bodyOf } from "../../api/client";
import type { Variable } from "../../api/types";
import { Dialog } from "../../ui/Dialog";
import { Field, Form } from "../../ui/Form";

interface Props {
  onSave: (variables: Variable[]) => void;
  onClose: () => void;
}

export function VariableDialog({ initial, onSave, onClose }: Props & { initial: Partial<Variable> }) {
  const isHidden = initial.name && initial.value === undefined;

  return (
    <Dialog
      title={initial.name ? `Edit ${initial.name}` : "Add a variable"}
      description="The app gets this value when you deploy your changes."
      onClose={onClose}
    >
      <Form
        submitLabel="Add to changes"
        onCancel={onClose}
        onSubmit={(value) => {
          onSave([{ name: initial.name ?? value("name").trim(), value: value("value") }]);
          onClose();
        }}
      >
        {!initial.name && (
          <Field
            name="name"
            label="Name"
            autoFocus
            validate={(name) =>
              /^[^\s=]+$/.test(name.trim()) ? null : "Enter a name without spaces and equals signs."
            }
          />
        )}
        {/* Saving the untouched form must not replace a hidden secret by an empty value. */}
        <Field
          name="value"
          label="Value"
          rows={3}
          isRequired={Boolean(isHidden)}
          autoFocus={Boolean(initial.name)}
          defaultValue={initial.value}
          hint={isHidden ? "This replaces the hidden value. To start from that value, reveal it first." : undefined}
        />
      </Form>
    </Dialog>
  );
}

async function parseFile(text: string): Promise<Variable[]> {
  const variables = await bodyOf(api.POST("/env-files", { body: { text } }));
  if (variables.length === 0) throw new Error("This text has no variables. Write one NAME=value on each line.");
  return variables;
}

export function PasteDialog({ onSave, onClose }: Props) {
  const parse = useMutation({ mutationFn: parseFile });

  function onSuccess(variables: Variable[]) {
    onSave(variables);
    onClose();
  }

  return (
    <Dialog
      title="Paste a .env file"
      description="Its variables are added to your changes. Other variables stay as they are."
      onClose={onClose}
    >
      <Form
        mutation={parse}
        submitLabel="Add to changes"
        onCancel={onClose}
        onSubmit={(value) => parse.mutate(value("text"), { onSuccess })}
      >
        <Field
          name="text"
          label="Content"
          rows={10}
          autoFocus
          placeholder={'GREETING="Hello, world"\nLOG_LEVEL=info'}
        />
      </Form>
    </Dialog>
  );
}
