import { useMutation } from "@tanstack/react-query";
import { useState } from "react";

import { auth } from "../api/auth";
import { useSession, useUser } from "../api/session";
import { Badge } from "../ui/Badge";
import { Button } from "../ui/Button";
import { Notice } from "../ui/Notice";
import { Section } from "../ui/Page";
import { type FormProps, type FormState, refreshAccount } from "./forms";
import { ProofForm } from "./ProofForm";

export function SingleSignOn() {
  const isOffered = useSession().has_sso;
  const { has_single_sign_on: isConnected, has_password } = useUser();
  const [state, setState] = useState<FormState>("initial");
  const SsoForm = isConnected ? Disconnect : Connect;
  if (!isOffered && !isConnected)
    return <Section title="Single sign-on" description="This cluster has no identity provider." />;

  return (
    <Section
      title="Single sign-on"
      description="Log in through your organisation's identity provider."
      badge={isConnected && <Badge tone="success">Connected</Badge>}
    >
      {state === "saved" && <Notice tone="success">Single sign-on is disconnected.</Notice>}
      {state === "open" && <SsoForm onClose={setState} />}
      {/* A person without a password has no other way to log in. */}
      {state !== "open" && has_password && (
        <div>
          <Button autoFocus={state !== "initial"} onPress={() => setState("open")}>
            {isConnected ? "Disconnect single sign-on" : "Connect single sign-on"}
          </Button>
        </div>
      )}
    </Section>
  );
}

function Connect({ onClose }: FormProps) {
  const connect = useMutation({ mutationFn: auth.connectSso, onSuccess: ({ url }) => location.assign(url) });

  return (
    <ProofForm mutation={connect} submitLabel="Continue to the provider" onCancel={() => onClose("cancelled")}>
      <p>The identity that you connect can then log in as you, without your password or your code.</p>
    </ProofForm>
  );
}

function Disconnect({ onClose }: FormProps) {
  const disconnect = useMutation({
    mutationFn: auth.disconnectSso,
    onSuccess: () => refreshAccount().then(() => onClose("saved")),
  });

  return (
    <ProofForm mutation={disconnect} submitLabel="Disconnect" variant="danger" onCancel={() => onClose("cancelled")}>
      <Notice tone="warning">You lose the roles that come from your groups, and all of your other logins end.</Notice>
    </ProofForm>
  );
}
