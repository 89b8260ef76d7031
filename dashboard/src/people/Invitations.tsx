import { Trash2, UserPlus } from "lucide-react";

import { api, bodyOf, POLL, useApi } from "../api/client";
import { ROLE_NAMES, whyNotInTeam } from "../api/permissions";
import { useSession, useUser } from "../api/session";
import type { Grant, Invitation, Role, SentInvitation } from "../api/types";
import { useTeams } from "../api/useTeams";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Check, SelectField } from "../ui/Choice";
import { CopyBlock } from "../ui/CopyBlock";
import { EmailField, type FormValues } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { RoleField } from "./RoleField";

export function createInvitation(body: Partial<Invitation>): Promise<SentInvitation> {
  return bodyOf(api.POST("/invitations", { body }));
}

export function showLink({ email, url, expires_at, is_mailed, mail_error }: SentInvitation) {
  return (
    <>
      {mail_error && <Notice tone="warning">The mail was not sent: {mail_error}</Notice>}
      <p>
        {is_mailed ? "Flynn has mailed" : "Send"} this link to <strong>{email}</strong>. It works once, expires{" "}
        <Time value={expires_at} />, and is not shown again.
      </p>
      <CopyBlock label="Invitation link" text={url} />
    </>
  );
}

export function describeGrant({ role, team, app }: Grant): string {
  if (app) return `${ROLE_NAMES[role]} of the app ${app}`;
  return team ? `${ROLE_NAMES[role]} in ${team}` : "No role";
}

function describePurpose(invitation: Invitation): string {
  if (invitation.is_reset) return "New password";
  return invitation.is_admin ? "Cluster administrator" : describeGrant(invitation);
}

export function Invite() {
  const user = useUser();
  const { has_mail } = useSession();
  const teams = useTeams("admin");
  const isForCluster = (value: FormValues) => value("role") === "cluster";

  function invite(value: FormValues) {
    const rights = isForCluster(value) ? { is_admin: true } : { team: value("team"), role: value("role") as Role };
    return createInvitation({ email: value("email"), ...rights });
  }

  return (
    <Action
      label="Invite"
      icon={UserPlus}
      variant="primary"
      disabledReason={whyNotInTeam(user, "admin")}
      title="Invite a person"
      description={
        has_mail
          ? "Flynn mails a link to this person, and shows it to you too."
          : "You get a link to pass on, because the cluster has no mail server."
      }
      submitLabel="Create invitation"
      command={(value) =>
        flynn(
          "user",
          "invite",
          isForCluster(value) ? "--admin" : ["--team", value("team"), "--role", value("role")],
          value("email"),
        )
      }
      run={invite}
      showResult={showLink}
      success="Created the invitation."
    >
      <EmailField autoComplete="off" autoFocus />
      <SelectField name="team" label="Team" options={teams.data ?? []} required />
      <RoleField>
        {user.is_admin && (
          <Check
            type="radio"
            name="role"
            value="cluster"
            label="Cluster administrator"
            hint="May do everything, in all teams."
          />
        )}
      </RoleField>
    </Action>
  );
}

export function Invitations() {
  const invitations = useApi("get", "/invitations", undefined, POLL);

  return (
    <Section title="Open invitations">
      <Loaded query={invitations}>
        {(rows) => (
          <Table
            label="Invitations"
            rows={rows}
            rowKey={(row) => row.id}
            empty={<p className="muted">No invitation is waiting to be accepted.</p>}
            columns={{
              Person: (row) => (
                <Detailed detail={row.invited_by && `Invited by ${row.invited_by}`}>
                  <strong>{row.email || "Anybody with the link"}</strong>
                </Detailed>
              ),
              For: describePurpose,
              Expires: (row) => <Time value={row.expires_at} />,
            }}
            actions={({ id, email, is_reset }) => (
              <Action
                icon={Trash2}
                title={`Withdraw the link for ${email || "an administrator"}`}
                description="The link stops working."
                submitLabel="Withdraw"
                isDestructive
                // For a person who has an account, this command would remove the account.
                command={() => (is_reset || !email ? "" : flynn("user", "remove", email))}
                run={() => api.DELETE("/invitations/{id}", { params: { path: { id } } })}
                success="Withdrew the invitation."
              />
            )}
          />
        )}
      </Loaded>
    </Section>
  );
}
