import { useMutation } from "@tanstack/react-query";
import { useState } from "react";

import { auth } from "../api/auth";
import { useUser } from "../api/session";
import { Button } from "../ui/Button";
import { Form, NewPasswordField, PasswordField } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { PageHeading, Section } from "../ui/Page";
import { type FormProps, type FormState, refreshAccount } from "./forms";
import { Logins } from "./Logins";
import { Roles } from "./Roles";
import { SecondFactor } from "./SecondFactor";
import { SingleSignOn } from "./SingleSignOn";

export function AccountPage() {
  const user = useUser();

  return (
    <div className="page narrow">
      <PageHeading
        title="Account"
        description={
          <>
            Choose how you log in as <strong>{user.email}</strong>.
          </>
        }
      />
      {user.has_password ? (
        <>
          <PasswordSection />
          <SecondFactor />
        </>
      ) : (
        <Section title="Password and second factor" description="Your identity provider manages both for you." />
      )}
      <SingleSignOn />
      <Logins />
      <Roles user={user} />
    </div>
  );
}

function PasswordSection() {
  const [state, setState] = useState<FormState>("initial");

  return (
    <Section title="Password" description="Choose a long password that you use nowhere else.">
      {state === "saved" && <Notice tone="success">Your password has been changed.</Notice>}
      {state === "open" ? (
        <ChangePassword onClose={setState} />
      ) : (
        <div>
          <Button autoFocus={state !== "initial"} onPress={() => setState("open")}>
            Change password
          </Button>
        </div>
      )}
    </Section>
  );
}

function ChangePassword({ onClose }: FormProps) {
  const { email } = useUser();
  const change = useMutation({
    mutationFn: auth.changePassword,
    onSuccess: () => refreshAccount().then(() => onClose("saved")),
  });

  return (
    <Form
      mutation={change}
      submitLabel="Save password"
      onCancel={() => onClose("cancelled")}
      onSubmit={(value) => change.mutate({ password: value("password"), new_password: value("new_password") })}
    >
      {/* Password managers need the account's name to update the right entry. */}
      <input hidden readOnly autoComplete="username" value={email} />
      <PasswordField label="Current password" autoFocus />
      <NewPasswordField name="new_password" label="New password" />
    </Form>
  );
}
