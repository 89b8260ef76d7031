import type { LucideIcon } from "lucide-react";
import { type ReactNode, useState } from "react";

import { Button, type Variant } from "./Button";
import { Dialog } from "./Dialog";
import { Field, Form, type FormValues } from "./Form";
import { toast } from "./toast";
import { useAction } from "./useAction";

interface DialogProps<Result> {
  title: string;
  /** Says what will happen. For a destructive action, says what will be lost. */
  description: ReactNode;
  submitLabel: string;
  /** The label of the button that closes the dialog, where "Cancel" could mean the action itself. */
  cancelLabel?: string;
  isDestructive?: boolean;
  /** A name that the person must type first, where data is lost for good. */
  confirmation?: string;
  command: (value: FormValues) => string;
  run: (value: FormValues) => Promise<Result>;
  /** The message after success. */
  success: string;
  /** Keeps the dialog open if it returns something to show, such as a new secret. */
  showResult?: (result: Result) => ReactNode;
  /** The form's fields. */
  children?: ReactNode;
}

interface TriggerProps {
  /** Without a label, the button shows only its icon, and the dialog's title names it. */
  label?: string;
  icon?: LucideIcon;
  variant?: Variant;
  disabledReason?: string;
  /** Resets the state that an earlier use of the dialog has left. */
  onOpen?: () => void;
}

/** A button that changes something: it opens a dialog that explains the change, asks for input and shows the command. */
export function Action<Result>({
  label,
  icon,
  variant,
  disabledReason,
  onOpen,
  ...dialog
}: TriggerProps & DialogProps<Result>) {
  const [isOpen, setOpen] = useState(false);

  return (
    <>
      <Button
        icon={icon}
        variant={variant ?? (label ? "secondary" : "quiet")}
        aria-label={label ? undefined : dialog.title}
        aria-haspopup="dialog"
        disabledReason={disabledReason}
        onPress={() => {
          onOpen?.();
          setOpen(true);
        }}
      >
        {label}
      </Button>
      {isOpen && <ActionDialog {...dialog} onClose={() => setOpen(false)} />}
    </>
  );
}

function ActionDialog<Result>(props: DialogProps<Result> & { onClose: () => void }) {
  const { confirmation, showResult, onClose } = props;
  // Live updates arrive while the action runs. They must not turn "Turn on" into "Turn off" under the person's eyes.
  const [{ title, description, submitLabel, success }] = useState(props);

  const mutation = useAction(title, props.run, (result, isOpen) => {
    if (isOpen && showResult?.(result)) return;
    toast(success);
    if (isOpen) onClose();
  });

  const result = mutation.isSuccess && showResult?.(mutation.data);
  if (result) {
    return (
      <Dialog title={title} onClose={onClose}>
        {result}
        <div className="actions">
          <Button variant="primary" autoFocus onPress={onClose}>
            Done
          </Button>
        </div>
      </Dialog>
    );
  }

  return (
    <Dialog title={title} description={description} onClose={onClose}>
      <Form
        mutation={mutation}
        submitLabel={submitLabel}
        variant={props.isDestructive ? "danger" : "primary"}
        command={props.command}
        onSubmit={mutation.mutate}
        onCancel={onClose}
        cancelLabel={props.cancelLabel}
      >
        {props.children}
        {confirmation && (
          <Field
            name="confirmation"
            label={`Type ${confirmation} to confirm`}
            autoFocus
            validate={(typed) => (typed === confirmation ? null : `Type ${confirmation} exactly.`)}
          />
        )}
      </Form>
    </Dialog>
  );
}
