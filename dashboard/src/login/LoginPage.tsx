import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { Link, Navigate, useSearchParams } from "react-router";

import { auth } from "../api/auth";
import { refreshSession, useSession } from "../api/session";
import { SecondFactorField } from "./SecondFactorField";
import { SsoButton } from "./SsoButton";
import { EmailField, Form, normalizeCode, PasswordField } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { TaskPage } from "../ui/Page";

// The texts are fixed, so that a link cannot put its own words on this page.
const SSO_ERRORS = new Map([
  ["expired", "The single sign-on took too long or began in another browser. Try again."],
  ["provider", "Your identity provider did not confirm the login. Try again, or ask an administrator."],
  ["not_invited", "None of your groups has access to this cluster. Ask an administrator for an invitation."],
  [
    "email_taken",
    "An account already has your e-mail address. Log in with its password, then connect single sign-on on the account page. If it has no password, ask an administrator to run flynn user reset.",
  ],
  [
    "other_invitee",
    "This invitation is for another e-mail address. Log out at your identity provider and open the link again, or ask the inviter to give your account the role.",
  ],
  [
    "unverified_email",
    "Your identity provider has not verified your e-mail address. Verify the address there, or ask an administrator for an invitation.",
  ],
  [
    "too_many_groups",
    "You are in so many groups that your identity provider has left them out. Ask its administrator to send only the groups that are assigned to Flynn.",
  ],
  [
    "already_connected",
    "This identity is already connected to an account, or your account to another identity. Disconnect single sign-on in that account first.",
  ],
]);

/** Returns `next` if it is a path on this site, and otherwise the home page. */
function localPath(next: string | null): string {
  if (!next?.startsWith("/") || !URL.canParse(next, location.origin)) return "/";

  // Browsers read "/\host" as another site, and shorten "/.//host" to "//host".
  const url = new URL(next, location.origin);
  return url.origin === location.origin && !url.pathname.startsWith("//") ? url.pathname + url.search : "/";
}

export function LoginPage() {
  const session = useSession();
  const [query] = useSearchParams();
  const [verified, setVerified] = useState<{ email: string; password: string } | null>(null);
  const logIn = useMutation({
    mutationFn: auth.logIn,
    async onSuccess({ needs_code }, credentials) {
      if (needs_code) setVerified(credentials);
      else await refreshSession();
    },
  });

  const next = localPath(query.get("next"));
  const ssoError = logIn.isIdle && SSO_ERRORS.get(query.get("error") ?? "");

  // A failure to connect single sign-on to an account also returns here.
  if (session.user && ssoError) {
    return (
      <TaskPage title="Single sign-on failed">
        <Notice tone="error">{ssoError}</Notice>
        <Link className="button" to="/account">
          Go to your account
        </Link>
      </TaskPage>
    );
  }
  if (session.user) return <Navigate replace to={next} />;

  if (verified) {
    return (
      <TaskPage
        title="Enter your code"
        description={
          <>
            Your authenticator app shows a code for <strong>{verified.email}</strong>.
          </>
        }
        footer={
          <p className="hint">Lost your device and your recovery codes? Ask an administrator for a reset link.</p>
        }
      >
        <Form
          mutation={logIn}
          submitLabel="Log in"
          onSubmit={(value) => logIn.mutate({ ...verified, code: normalizeCode(value("code")) })}
          onCancel={() => {
            setVerified(null);
            logIn.reset();
          }}
        >
          <SecondFactorField autoFocus />
        </Form>
      </TaskPage>
    );
  }

  return (
    <TaskPage
      title="Log in"
      description={location.hostname}
      footer={
        <p className="hint">
          {session.has_mail ? (
            <Link to="/forgot">Forgot your password?</Link>
          ) : (
            "Forgot your password? Ask an administrator for a reset link."
          )}
        </p>
      }
    >
      {ssoError && <Notice tone="error">{ssoError}</Notice>}
      <Form
        mutation={logIn}
        submitLabel="Log in"
        onSubmit={(value) => logIn.mutate({ email: value("email"), password: value("password"), code: "" })}
      >
        <EmailField autoFocus />
        <PasswordField />
      </Form>
      {session.has_sso && (
        <>
          <p className="divider hint">or</p>
          <SsoButton next={next} />
        </>
      )}
    </TaskPage>
  );
}
