import { Pencil, UserMinus, UserPlus, Users } from "lucide-react";

import { hasStatus } from "../api/error";
import { ROLE_NAMES } from "../api/permissions";
import type { Grant, Role } from "../api/types";
import { Action } from "../ui/Action";
import { EmailField } from "../ui/Form";
import { Empty } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { rotateExposed } from "./footprint";
import { FootprintReview } from "./FootprintReview";
import { createInvitation, showLink } from "./Invitations";
import { RoleField } from "./RoleField";
import type { Scope } from "./scope";

export function Members({ scope, grants }: { scope: Scope; grants: Grant[] }) {
  const isInherited = (grant: Grant) => scope.kind === "app" && !grant.app;

  return (
    <Table
      label="Members"
      rows={grants}
      rowKey={(grant) => `${grant.email}/${grant.app}`}
      empty={
        <Empty icon={Users} title="Nobody has a role yet">
          Add a person to work on this {scope.kind} together.
        </Empty>
      }
      columns={{
        Person: (grant) => <strong>{grant.email}</strong>,
        Role: (grant) => (
          <Detailed detail={isInherited(grant) && `in the team ${grant.team}`}>{ROLE_NAMES[grant.role]}</Detailed>
        ),
      }}
      actions={(grant) => !isInherited(grant) && <MemberActions scope={scope} grant={grant} />}
    />
  );
}

function MemberActions({ scope, grant: { email, role } }: { scope: Scope; grant: Grant }) {
  const loss = scope.kind === "team" ? `access to all apps of ${scope.name}` : `this role for ${scope.name}`;
  const subject = { email, [scope.kind]: scope.name };

  async function remove(rotates: boolean) {
    await scope.revoke(email);
    if (rotates) await rotateExposed(subject);
  }

  return (
    <>
      <Action
        icon={Pencil}
        disabledReason={scope.disabledReason}
        title={`Change the role of ${email}`}
        description="The new role holds at once, also for this person's tokens."
        submitLabel="Change role"
        command={(value) => scope.grantCommand(email, value("role"))}
        run={(value) => scope.grant(email, value("role") as Role)}
        success="Changed the role."
      >
        <RoleField initial={role} />
      </Action>
      <Action
        icon={UserMinus}
        disabledReason={scope.disabledReason}
        title={`Remove ${email}`}
        description={`This person and their tokens lose ${loss}. The account stays.`}
        submitLabel="Remove"
        isDestructive
        command={(value) => scope.revokeCommand(email, Boolean(value("rotate")))}
        run={(value) => remove(Boolean(value("rotate")))}
        success={`Removed ${email}.`}
      >
        <FootprintReview {...subject} />
      </Action>
    </>
  );
}

export function AddMember({ scope }: { scope: Scope }) {
  async function grantOrInvite(email: string, role: Role) {
    try {
      await scope.grant(email, role);
      return null;
    } catch (error) {
      if (!hasStatus(error, 404)) throw error;
      return createInvitation({ email, role, [scope.kind]: scope.name });
    }
  }

  return (
    <Action
      label="Add person"
      icon={UserPlus}
      disabledReason={scope.disabledReason}
      title={`Add a person to ${scope.name}`}
      description="A person without an account needs an invitation, and you get its link."
      submitLabel="Add person"
      command={(value) => scope.grantCommand(value("email"), value("role"))}
      run={(value) => grantOrInvite(value("email"), value("role") as Role)}
      showResult={(invitation) => invitation && showLink(invitation)}
      success="Added the person."
    >
      <EmailField autoComplete="off" autoFocus />
      <RoleField />
    </Action>
  );
}
