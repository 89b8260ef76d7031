import { useMutation } from "@tanstack/react-query";
import { useState } from "react";

import { auth } from "../api/auth";
import { useSession, useUser } from "../api/session";
import { plural } from "../text/format";
import { Badge } from "../ui/Badge";
import { Button } from "../ui/Button";
import { CopyBlock } from "../ui/CopyBlock";
import { CodeField, Form, normalizeCode, PasswordField } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { Section } from "../ui/Page";
import { QrCode } from "../ui/QrCode";
import { type FormProps, type FormState, refreshAccount } from "./forms";
import { ProofForm } from "./ProofForm";

const FEW_RECOVERY_CODES = 3;

interface CodesProps {
  onCodes: (codes: string[]) => void;
}

export function SecondFactor() {
  const isOn = useUser().has_second_factor;
  const [state, setState] = useState<FormState>("initial");
  const [newCodes, setNewCodes] = useState<string[]>([]);

  return (
    <>
      <Section
        title="Second factor"
        description="A code from an authenticator app protects you if your password is stolen."
        badge={<Badge tone={isOn ? "success" : "neutral"}>{isOn ? "On" : "Off"}</Badge>}
      >
        {state === "saved" && <Notice tone="success">The second factor is now {isOn ? "on" : "off"}.</Notice>}
        {state === "open" &&
          (isOn ? <DisableTotp onClose={setState} /> : <EnableTotp onClose={setState} onCodes={setNewCodes} />)}
        {state !== "open" && (
          <div>
            <Button autoFocus={state !== "initial" && newCodes.length === 0} onPress={() => setState("open")}>
              {isOn ? "Turn off second factor" : "Set up second factor"}
            </Button>
          </div>
        )}
      </Section>
      {isOn && <RecoveryCodes codes={newCodes} onCodes={setNewCodes} />}
    </>
  );
}

function EnableTotp({ onClose, onCodes }: FormProps & CodesProps) {
  const start = useMutation({ mutationFn: auth.startTotp });
  const confirm = useMutation({
    mutationFn: auth.confirmTotp,
    async onSuccess({ recovery_codes }) {
      onCodes(recovery_codes);
      await refreshAccount();
      onClose("saved");
    },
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
    onSuccess: () => refreshAccount().then(() => onClose("saved")),
  });

  return (
    <ProofForm mutation={disable} submitLabel="Turn off" variant="danger" onCancel={() => onClose("cancelled")}>
      <Notice tone="warning">
        Your password alone will be enough to log in. You lose access to the teams that require a second factor.
      </Notice>
    </ProofForm>
  );
}

/** `codes` is empty unless the controller has just issued them. */
function RecoveryCodes({ codes, onCodes }: CodesProps & { codes: string[] }) {
  const left = useSession().recovery_codes_left;
  const [state, setState] = useState<FormState>("initial");

  function dismissCodes() {
    onCodes([]);
    setState("saved");
  }

  return (
    <Section
      title="Recovery codes"
      description="If you lose your device, each of these codes replaces the authenticator app once."
      badge={<Badge tone={left > FEW_RECOVERY_CODES ? "neutral" : "warning"}>{plural(left, "code")} left</Badge>}
    >
      {codes.length > 0 ? (
        <>
          <Notice tone="warning">Save these codes in a safe place now. They are not shown again.</Notice>
          <CopyBlock label="New recovery codes" text={codes.join("\n")} />
          <div>
            <Button variant="primary" autoFocus onPress={dismissCodes}>
              I have saved the codes
            </Button>
          </div>
        </>
      ) : state === "open" ? (
        <ReplaceCodes onCodes={onCodes} onCancel={() => setState("cancelled")} />
      ) : (
        <div>
          <Button autoFocus={state !== "initial"} onPress={() => setState("open")}>
            Make new recovery codes
          </Button>
        </div>
      )}
    </Section>
  );
}

function ReplaceCodes({ onCodes, onCancel }: CodesProps & { onCancel: () => void }) {
  const replace = useMutation({
    mutationFn: auth.replaceRecoveryCodes,
    async onSuccess({ recovery_codes }) {
      onCodes(recovery_codes);
      await refreshAccount();
    },
  });

  return (
    <ProofForm mutation={replace} submitLabel="Make new codes" onCancel={onCancel}>
      <Notice tone="warning">Your present recovery codes stop working.</Notice>
    </ProofForm>
  );
}
