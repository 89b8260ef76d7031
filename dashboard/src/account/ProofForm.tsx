import type { ReactNode } from "react";

import type { Proof } from "../api/auth";
import { useUser } from "../api/session";
import { SecondFactorField } from "../login/SecondFactorField";
import type { Variant } from "../ui/Button";
import { Form, normalizeCode, PasswordField } from "../ui/Form";

interface Props {
  mutation: { isPending: boolean; error: Error | null; mutate: (proof: Proof) => void };
  submitLabel: string;
  variant?: Variant;
  onCancel: () => void;
  /** Says what will happen. */
  children: ReactNode;
}

/** Asks for the password and the code, so that an unattended browser is not enough to change how a person logs in. */
export function ProofForm({ children, ...form }: Props) {
  const { has_second_factor } = useUser();

  return (
    <Form
      {...form}
      onSubmit={(value) => form.mutation.mutate({ password: value("password"), code: normalizeCode(value("code")) })}
    >
      {children}
      <PasswordField autoFocus />
      {has_second_factor && <SecondFactorField />}
    </Form>
  );
}
