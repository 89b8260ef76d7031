import { type ReactNode, type SyntheticEvent, useEffect, useRef } from "react";
import {
  Form as AriaForm,
  FieldError,
  Input,
  Label,
  Text,
  TextField,
  type TextFieldProps,
} from "react-aria-components";

import { ApiError } from "../api/client";
import { Button, type Variant } from "./Button";
import { ErrorNotice } from "./Notice";

const MIN_PASSWORD_LENGTH = 12;

interface FormProps {
  mutation: { isPending: boolean; error: Error | null };
  submitLabel: string;
  variant?: Variant;
  /** Receives a function that returns a field's value by name, or "" if the form lacks the field. */
  onSubmit: (value: (name: string) => string) => void;
  onCancel?: () => void;
  children: ReactNode;
}

/** A form that shows the progress and the error of its request. */
export function Form({ mutation, submitLabel, variant = "primary", onSubmit, onCancel, children }: FormProps) {
  const form = useRef<HTMLFormElement>(null);
  const { error, isPending } = mutation;

  useEffect(() => {
    if (!(error instanceof ApiError) || !error.field) return;
    const input = form.current?.elements.namedItem(error.field);
    if (input instanceof HTMLInputElement) input.focus();
  }, [error]);

  function submit(event: SyntheticEvent<HTMLFormElement>) {
    event.preventDefault();
    if (isPending) return;

    const data = new FormData(event.currentTarget);
    onSubmit((name) => {
      const value = data.get(name);
      return typeof value === "string" ? value : "";
    });
  }

  return (
    <AriaForm ref={form} className="stack" method="post" onSubmit={submit}>
      {children}
      <ErrorNotice error={error} />
      <div className="actions">
        {/* Leaving a corrected field removes its error, which would move the button away in the middle of a click. */}
        <Button type="submit" variant={variant} isPending={isPending} preventFocusOnPress>
          {submitLabel}
        </Button>
        {onCancel && (
          <Button variant="quiet" onPress={onCancel} preventFocusOnPress>
            Cancel
          </Button>
        )}
      </div>
    </AriaForm>
  );
}

type FieldProps = TextFieldProps & { name: string; label: string; hint?: string };

export function Field({ label, hint, ...props }: FieldProps) {
  return (
    <TextField className="field" isRequired {...props}>
      <Label>{label}</Label>
      <Input />
      {hint && (
        <Text slot="description" className="hint">
          {hint}
        </Text>
      )}
      <FieldError className="field-error" />
    </TextField>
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
