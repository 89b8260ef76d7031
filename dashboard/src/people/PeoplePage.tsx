import { KeyRound, SearchX, ShieldMinus, ShieldPlus, Trash2 } from "lucide-react";

import { api, POLL, useApi } from "../api/client";
import { useUser } from "../api/session";
import type { User } from "../api/types";
import { flynn } from "../text/command";
import { capitalize } from "../text/format";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import type { FormValues } from "../ui/Form";
import { PageHeading } from "../ui/Page";
import { SearchBox } from "../ui/SearchBox";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { useParameter } from "../ui/useParameter";
import { rotateExposed } from "./footprint";
import { FootprintReview } from "./FootprintReview";
import { createInvitation, describeGrant, Invitations, Invite, showLink } from "./Invitations";

function describeLogin(user: User): string {
  const methods = [
    user.has_password && "password",
    user.has_second_factor && "second factor",
    user.has_single_sign_on && "single sign-on",
  ];
  return methods
    .filter((method) => typeof method === "string")
    .map(capitalize)
    .join(" · ");
}

export function PeoplePage() {
  const me = useUser();
  const users = useApi("get", "/users", undefined, POLL);
  const [search, setSearch] = useParameter("q");
  const isMatch = ({ name, email }: User) => `${name} ${email}`.toLowerCase().includes(search.toLowerCase());

  return (
    <>
      <PageHeading
        title="People"
        description={
          me.is_admin
            ? "Everybody who can log in to this cluster."
            : "Your colleagues, and the cluster's administrators."
        }
        actions={<Invite />}
      />
      <div className="stack">
        <div className="toolbar">
          <SearchBox label="Search people" value={search} onChange={setSearch} />
        </div>
        <div className="card stack">
          <Loaded query={users}>
            {(rows) => (
              <Table
                label="People"
                rows={rows.filter(isMatch)}
                rowKey={(user) => user.email}
                empty={<Empty icon={SearchX} title="Nobody matches" />}
                columns={{
                  Person: (user) => (
                    <Detailed detail={user.name && user.email}>
                      <strong>{user.name || user.email}</strong>
                    </Detailed>
                  ),
                  Roles: (user) => <RoleBadges user={user} />,
                  Login: describeLogin,
                }}
                actions={me.is_admin ? (user) => <PersonActions user={user} /> : undefined}
              />
            )}
          </Loaded>
        </div>
      </div>
      <Invitations />
    </>
  );
}

function RoleBadges({ user }: { user: User }) {
  if (!user.is_admin && user.grants.length === 0) return <span className="muted">No role</span>;
  return (
    <div className="inline wrap">
      {user.is_admin && <Badge tone="success">Cluster administrator</Badge>}
      {user.grants.map(describeGrant).map((text) => (
        <Badge key={text}>{text}</Badge>
      ))}
    </div>
  );
}

function PersonActions({ user: { email, is_admin } }: { user: User }) {
  const reason = useUser().email === email ? "This is your own account. Ask another administrator." : undefined;
  const person = { params: { path: { email } } };
  const verb = is_admin ? "Demote" : "Promote";

  async function reset(value: FormValues) {
    const invitation = await createInvitation({ email, is_reset: true });
    if (value("rotate")) await rotateExposed({ email });
    return invitation;
  }

  async function remove(value: FormValues) {
    await api.DELETE("/users/{email}", person);
    if (value("rotate")) await rotateExposed({ email });
  }

  return (
    <>
      <Action
        icon={KeyRound}
        // A reset of one's own account would end this login before the link is shown.
        disabledReason={reason}
        title={`Reset the account of ${email}`}
        description="The password, second factor, single sign-on, logins and tokens of this person end at once. You get a link that sets a new password."
        submitLabel="Reset account"
        isDestructive
        command={(value) => flynn("user", "reset", Boolean(value("rotate")) && "--rotate", email)}
        run={reset}
        showResult={showLink}
        success="Reset the account."
      >
        <FootprintReview email={email} />
      </Action>
      <Action
        icon={is_admin ? ShieldMinus : ShieldPlus}
        disabledReason={reason}
        title={`${verb} ${email}`}
        description={
          is_admin
            ? "This person stops being a cluster administrator, and keeps only their roles in teams and apps."
            : "This person becomes a cluster administrator, who may do everything and read all secrets."
        }
        submitLabel={verb}
        command={() => flynn("user", verb.toLowerCase(), email)}
        run={() => (is_admin ? api.DELETE("/users/{email}/admin", person) : api.PUT("/users/{email}/admin", person))}
        success={`${verb}d ${email}.`}
      />
      <Action
        icon={Trash2}
        disabledReason={reason}
        title={`Remove ${email}`}
        description="The account is deleted with its roles, tokens and logins. Scripts that use its tokens stop working."
        submitLabel="Remove person"
        isDestructive
        command={(value) => flynn("user", "remove", Boolean(value("rotate")) && "--rotate", email)}
        run={remove}
        success={`Removed ${email}.`}
      >
        <FootprintReview email={email} />
      </Action>
    </>
  );
}
