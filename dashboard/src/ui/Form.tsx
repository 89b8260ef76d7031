import { type ReactNode, type SyntheticEvent, useEffect, useRef, useState } from "react";
import {
  Form as AriaForm,
  FieldError,
  Input,
  Label,
  Text,
  TextArea,
  TextField,
  type TextFieldProps,
} from "react-aria-components";

import { ApiError } from "../api/error";
import { Button, type Variant } from "./Button";
import { Command } from "./Command";
import { ErrorNotice } from "./Notice";

const MIN_PASSWORD_LENGTH = 12;

/** Returns a field's value by name, or "" if the form lacks the field. Several values are joined by commas. */
export type FormValues = (name: string) => string;

function readValues(form: HTMLFormElement): FormValues {
  const data = new FormData(form);
  return (name) =>
    data
      .getAll(name)
      .filter((value) => typeof value === "string")
      .join(",");
}

interface FormProps {
  mutation?: { isPending: boolean; error: Error | null };
  submitLabel: string;
  variant?: Variant;
  /** Returns the `flynn` command that does the same as the form. */
  command?: (value: FormValues) => string;
  onSubmit: (value: FormValues) => void;
  onCancel?: () => void;
  cancelLabel?: string;
  children: ReactNode;
}

/** A form that shows the progress and the error of its request. */
export function Form(props: FormProps) {
  const { mutation, submitLabel, variant = "primary", command, onSubmit, onCancel, cancelLabel, children } = props;
  const form = useRef<HTMLFormElement>(null);
  const { error = null, isPending = false } = mutation ?? {};
  const [commandText, setCommandText] = useState("");

  function updateCommand() {
    if (command && form.current) setCommandText(command(readValues(form.current)));
  }

  // Fields can appear without this component rendering, for example when their data has loaded.
  useEffect(() => {
    const observer = new MutationObserver(updateCommand);
    if (form.current) observer.observe(form.current, { childList: true, subtree: true });
    updateCommand();
    return () => observer.disconnect();
  });

  useEffect(() => {
    if (!(error instanceof ApiError) || !error.field) return;
    const input = form.current?.elements.namedItem(error.field);
    if (input instanceof HTMLInputElement) input.focus();
  }, [error]);

  function submit(event: SyntheticEvent<HTMLFormElement>) {
    event.preventDefault();
    if (!isPending) onSubmit(readValues(event.currentTarget));
  }

  return (
    <AriaForm ref={form} className="stack" method="post" onSubmit={submit}>
      <div className="stack fields" onChange={updateCommand}>
        {children}
      </div>
      {commandText && <Command text={commandText} />}
      <ErrorNotice error={error} />
      <div className="actions">
        {/* Leaving a corrected field removes its error, which would move the button away in the middle of a click. */}
        <Button type="submit" variant={variant} isPending={isPending} preventFocusOnPress>
          {submitLabel}
        </Button>
        {onCancel && (
          <Button variant="quiet" onPress={onCancel} preventFocusOnPress>
            {isPending ? "Close" : (cancelLabel ?? "Cancel")}
          </Button>
        )}
      </div>
    </AriaForm>
  );
}

type FieldProps = TextFieldProps & { name: string; label: string; hint?: string; placeholder?: string; rows?: number };

export function Field({ label, hint, placeholder, rows, ...props }: FieldProps) {
  return (
    <TextField className="field" isRequired autoComplete="off" spellCheck="false" {...props}>
      <Label>
        {label}
        {props.isRequired === false && (
          <span className="optional" aria-hidden>
            {" "}
            optional
          </span>
        )}
      </Label>
      {rows ? (
        <TextArea rows={rows} placeholder={placeholder} autoCapitalize="none" />
      ) : (
        <Input placeholder={placeholder} autoCapitalize="none" />
      )}
      {hint && (
        <Text slot="description" className="hint">
          {hint}
        </Text>
      )}
      <FieldError className="field-error" />
    </TextField>
  );
}

/** A field for a whole number above zero. `count` is its initial value. */
export function CountField({ count, ...props }: FieldProps & { count?: number | null }) {
  return (
    <Field
      inputMode="numeric"
      defaultValue={count?.toString()}
      validate={(text) => (/^([1-9]\d*)?$/.test(text) ? null : "Enter a whole number above zero.")}
      {...props}
    />
  );
}

export function EmailField(props: Partial<FieldProps>) {
  return <Field name="email" label="E-mail address" type="email" autoComplete="username" {...props} />;
}

export function PasswordField(props: Partial<FieldProps>) {
  return <Field name="password" label="Password" type="password" autoComplete="current-password" {...props} />;
}

export function NewPasswordField(props: Partial<FieldProps>) {
  const rule = `Use at least ${MIN_PASSWORD_LENGTH} characters.`;
  return (
    <PasswordField
      autoComplete="new-password"
      hint={rule}
      validate={(password) => (Array.from(password).length < MIN_PASSWORD_LENGTH ? rule : null)}
      {...props}
    />
  );
}

/** Removes the space that authenticator apps show in the middle of a code. */
export function normalizeCode(code: string): string {
  return code.replace(/\s/g, "");
}

export function CodeField(props: Partial<FieldProps>) {
  return (
    <Field
      name="code"
      label="6-digit code"
      inputMode="numeric"
      autoComplete="one-time-code"
      validate={(code) => (/^\d{6}$/.test(normalizeCode(code)) ? null : "Enter the 6 digits that your app shows.")}
      {...props}
    />
  );
}
