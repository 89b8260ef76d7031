import { useMutation } from "@tanstack/react-query";
import { Link } from "react-router";

import { auth } from "../api/auth";
import { EmailField, Form } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { TaskPage } from "../ui/Page";

export function ForgotPage() {
  const request = useMutation({ mutationFn: auth.requestPasswordLink });
  const footer = (
    <p className="hint">
      <Link to="/login">Go to the login page</Link>
    </p>
  );

  // The controller does not say whether the account exists.
  if (request.isSuccess) {
    return (
      <TaskPage title="Check your mail" footer={footer}>
        <Notice tone="success">
          If <strong>{request.variables}</strong> has an account with a password, a link is on its way.
        </Notice>
      </TaskPage>
    );
  }

  return (
    <TaskPage
      title="Forgot your password?"
      description="Flynn mails you a link that sets a new password."
      footer={footer}
    >
      <Form mutation={request} submitLabel="Send link" onSubmit={(value) => request.mutate(value("email"))}>
        <EmailField autoFocus />
      </Form>
    </TaskPage>
  );
}
