import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { Link, useLocation } from "react-router";

import { auth } from "../api/auth";
import { Form, NewPasswordField, normalizeCode } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { TaskPage } from "../ui/Page";
import { SecondFactorField } from "./SecondFactorField";

/** The page behind the link that "Forgot your password?" mails. */
export function ResetPage() {
  // The secret is in the fragment, which no access log records.
  const secret = useLocation().hash.slice(1);

  return (
    <TaskPage
      title="Set a new password"
      description="This ends your logins and tokens, and disconnects single sign-on. Your second factor stays."
      footer={
        <p className="hint">
          <Link to="/forgot">Ask for a new link</Link>
        </p>
      }
    >
      {secret ? (
        <ResetForm key={secret} secret={secret} />
      ) : (
        <Notice tone="error">The link is incomplete. Copy all of it, including the part after #.</Notice>
      )}
    </TaskPage>
  );
}

function ResetForm({ secret }: { secret: string }) {
  const [needsCode, setNeedsCode] = useState(false);
  const reset = useMutation({
    mutationFn: auth.resetPassword,
    onSuccess({ needs_code }) {
      if (needs_code) setNeedsCode(true);
      // Loading a new document drops the data of a person who was logged in before.
      else location.replace("/");
    },
  });

  return (
    <Form
      mutation={{ error: reset.error, isPending: reset.isPending || reset.data?.needs_code === false }}
      submitLabel="Set password"
      onSubmit={(value) => reset.mutate({ secret, password: value("password"), code: normalizeCode(value("code")) })}
    >
      <NewPasswordField label="New password" autoFocus />
      {needsCode && (
        <>
          <Notice tone="warning">Your account has a second factor. Enter its code to set the password.</Notice>
          <SecondFactorField autoFocus />
        </>
      )}
    </Form>
  );
}
