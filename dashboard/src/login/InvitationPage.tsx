import { useMutation, useQuery } from "@tanstack/react-query";
import { Link, useLocation } from "react-router";

import { auth } from "../api/auth";
import { ApiError } from "../api/error";
import { useSession } from "../api/session";
import type { Invitation, Role } from "../api/types";
import { ClientDownload } from "../account/ClientDownload";
import { SsoButton } from "./SsoButton";
import { Button } from "../ui/Button";
import { EmailField, Field, Form, NewPasswordField } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { LoadingPage, Section, TaskPage } from "../ui/Page";

const ROLE_PHRASES: Record<Role, string> = { viewer: "a viewer", developer: "a developer", admin: "an admin" };

export function InvitationPage() {
  // The secret is in the fragment, which no access log records.
  const secret = useLocation().hash.slice(1);
  const { data, error, refetch } = useQuery({
    queryKey: ["invitation", secret],
    queryFn: () => auth.invitation(secret),
    enabled: secret !== "",
    staleTime: Infinity,
  });

  if (data) return <AcceptInvitation key={secret} secret={secret} invitation={data} />;
  if (secret && !error) return <LoadingPage />;

  const isTemporary = error instanceof ApiError && (error.status === 0 || error.status === 429 || error.status >= 500);
  return (
    <TaskPage title="Cannot open the invitation">
      <Notice tone="error">
        {error?.message ?? "The link is incomplete. Copy all of it, including the part after #."}
      </Notice>
      {isTemporary ? (
        <Button onPress={() => void refetch()}>Try again</Button>
      ) : (
        <Link className="button" to="/login">
          Go to the login page
        </Link>
      )}
    </TaskPage>
  );
}

function AcceptInvitation({ secret, invitation }: { secret: string; invitation: Invitation }) {
  const { user, has_sso, clients } = useSession();
  // Loading a new document drops the data of a person who was logged in before.
  const accept = useMutation({ mutationFn: auth.acceptInvitation, onSuccess: () => location.replace("/") });
  const isReset = invitation.is_reset;

  const download = !isReset && clients.length > 0 && (
    <Section title="Get the client" description="You can also download it after you have joined.">
      <ClientDownload clients={clients} />
    </Section>
  );

  return (
    <TaskPage
      title={isReset ? "Set a new password" : "Welcome to Flynn"}
      description={
        isReset ? "Your old password, second factor, logins and tokens have ended." : <Summary {...invitation} />
      }
      footer={download}
    >
      {user && user.email !== invitation.email && (
        <Notice tone="warning">You are already logged in as {user.email}.</Notice>
      )}
      <Form
        mutation={{ error: accept.error, isPending: accept.isPending || accept.isSuccess }}
        submitLabel={isReset ? "Set password" : "Create account"}
        onSubmit={(value) =>
          accept.mutate({ secret, email: value("email"), name: value("name"), password: value("password") })
        }
      >
        <EmailField defaultValue={invitation.email} isReadOnly={invitation.email !== ""} />
        {!isReset && <Field name="name" label="Name" autoComplete="name" />}
        <NewPasswordField label={isReset ? "New password" : "Password"} />
      </Form>
      {has_sso && !isReset && (
        <>
          <p className="divider hint">or</p>
          <SsoButton next="/" invitation={secret} />
        </>
      )}
    </TaskPage>
  );
}

function Summary({ invited_by, is_admin, role, team, app }: Invitation) {
  const opening = invited_by ? (
    <>
      <strong>{invited_by}</strong> invited you
    </>
  ) : (
    "You are invited"
  );

  if (is_admin) return <>{opening} to administer this cluster.</>;
  if (!team && !app) return <>{opening} to this cluster.</>;
  return (
    <>
      {opening} to the {app ? "app" : "team"} <strong>{app || team}</strong> as {ROLE_PHRASES[role]}.
    </>
  );
}
