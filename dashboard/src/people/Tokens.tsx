import { KeyRound, Trash2 } from "lucide-react";

import { api, POLL_SLOWLY, useApi } from "../api/client";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";

/** Lists the tokens of a team, or all that the person may see. */
export function Tokens({ team }: { team?: string }) {
  const tokens = useApi("get", "/tokens", undefined, POLL_SLOWLY);

  return (
    <Loaded query={tokens}>
      {(rows) => (
        <Table
          label="Tokens"
          rows={rows.filter(({ owner }) => !team || owner === `team ${team}`)}
          rowKey={(token) => token.id}
          empty={
            <Empty icon={KeyRound} title="No tokens">
              Create a token to deploy from CI.
            </Empty>
          }
          columns={{
            Name: (token) => (
              <Detailed detail={token.owner}>
                <strong>{token.name}</strong>
              </Detailed>
            ),
            Scope: (token) => (
              <Detailed detail={token.actions.join(", ") || "All actions"}>
                {token.apps.join(", ") || "All apps"}
              </Detailed>
            ),
            "Last used": (token) => <Time value={token.last_used_at} />,
            Expires: (token) => <Time value={token.expires_at} />,
          }}
          actions={({ id, name }) => (
            <Action
              icon={Trash2}
              title={`Revoke ${name}`}
              description="Every script or login that uses this token loses its access at once. You cannot undo this."
              submitLabel="Revoke"
              isDestructive
              command={() => flynn("token", "revoke", id)}
              run={() => api.DELETE("/tokens/{id}", { params: { path: { id } } })}
              success={`Revoked ${name}.`}
            />
          )}
        />
      )}
    </Loaded>
  );
}
