import { useMutation } from "@tanstack/react-query";
import { useState } from "react";

import { auth } from "../api/auth";
import { refreshSession, useSession, useUser } from "../api/session";
import { SsoButton } from "../login/SsoButton";
import { Button } from "../ui/Button";
import { CopyBlock } from "../ui/CopyBlock";
import { CodeField, Form, NewPasswordField, normalizeCode, PasswordField } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { Badge } from "../ui/Badge";
import { PageHeading, Section } from "../ui/Page";
import { QrCode } from "../ui/QrCode";
import { Roles } from "./Roles";

/** The state of a section's form. Once the form has closed, the focus returns to the button that opened it. */
type FormState = "initial" | "open" | "cancelled" | "saved";

interface FormProps {
  onClose: (state: "cancelled" | "saved") => void;
}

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
          <SecondFactorSection />
        </>
      ) : (
        <Section title="Password and second factor" description="Your identity provider manages both for you." />
      )}
      <SsoSection />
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
  const change = useMutation({ mutationFn: auth.changePassword, onSuccess: () => onClose("saved") });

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

function SecondFactorSection() {
  const isOn = useUser().has_second_factor;
  const [state, setState] = useState<FormState>("initial");
  const TotpForm = isOn ? DisableTotp : EnableTotp;

  return (
    <Section
      title="Second factor"
      description="A code from an authenticator app protects you if your password is stolen."
      badge={<Badge tone={isOn ? "success" : "neutral"}>{isOn ? "On" : "Off"}</Badge>}
    >
      {state === "saved" && <Notice tone="success">The second factor is now {isOn ? "on" : "off"}.</Notice>}
      {state === "open" ? (
        <TotpForm onClose={setState} />
      ) : (
        <div>
          <Button autoFocus={state !== "initial"} onPress={() => setState("open")}>
            {isOn ? "Turn off second factor" : "Set up second factor"}
          </Button>
        </div>
      )}
    </Section>
  );
}

function EnableTotp({ onClose }: FormProps) {
  const start = useMutation({ mutationFn: auth.startTotp });
  const confirm = useMutation({
    mutationFn: auth.confirmTotp,
    onSuccess: () => refreshSession().then(() => onClose("saved")),
  });

  if (!start.data) {
    return (
      <Form
        mutation={start}
        submitLabel="Continue"
        onCancel={() => onClose("cancelled")}
        onSubmit={(value) => start.mutate(value("password"))}
      >
        <PasswordField autoFocus />
      </Form>
    );
  }

  return (
    <>
      <p>Scan the QR code with your authenticator app, or type the key below into the app.</p>
      <QrCode label="QR code with the setup key" text={start.data.url} />
      <Form
        mutation={confirm}
        submitLabel="Turn on"
        onCancel={() => onClose("cancelled")}
        onSubmit={(value) => confirm.mutate(normalizeCode(value("code")))}
      >
        <CopyBlock label="Setup key" text={start.data.secret} />
        <CodeField autoFocus hint="The app shows this code once it has the key above." />
      </Form>
    </>
  );
}

function DisableTotp({ onClose }: FormProps) {
  const disable = useMutation({
    mutationFn: auth.disableTotp,
    onSuccess: () => refreshSession().then(() => onClose("saved")),
  });

  return (
    <Form
      mutation={disable}
      submitLabel="Turn off"
      variant="danger"
      onCancel={() => onClose("cancelled")}
      onSubmit={(value) => disable.mutate({ password: value("password"), code: normalizeCode(value("code")) })}
    >
      <Notice tone="warning">Your password alone will be enough to log in.</Notice>
      <PasswordField autoFocus />
      <CodeField />
    </Form>
  );
}

function SsoSection() {
  const isOffered = useSession().has_sso;
  const isConnected = useUser().has_single_sign_on;
  if (!isOffered) return <Section title="Single sign-on" description="This cluster has no identity provider." />;

  return (
    <Section
      title="Single sign-on"
      description="Log in through your organisation's identity provider."
      badge={isConnected && <Badge tone="success">Connected</Badge>}
    >
      {!isConnected && <SsoButton next="/account" label="Connect single sign-on" />}
    </Section>
  );
}
