import { api, ofApp, POLL, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Section } from "../ui/Page";
import { Detailed, Table } from "../ui/Table";

/** A build from an SSH address also leaves a key, so this does not depend on a connected repository. */
export function HostKeys() {
  const app = useApp();
  const keys = useApi("get", "/apps/{app}/host-keys", ofApp(app), POLL).data ?? [];
  if (keys.length === 0) return null;

  return (
    <Section
      title="Remembered SSH keys"
      description="Flynn remembers the key that a git server shows first, and refuses any other. Compare each fingerprint with the one that your provider publishes."
      actions={
        <Action
          label="Forget keys"
          disabledReason={whyNot(app, "deploy")}
          title="Forget the keys of the git servers"
          description="The next build trusts whichever key a server shows. Do this only if you know that the server has a new key."
          submitLabel="Forget"
          isDestructive
          command={() => flynnApp(app, "repository", "forget-hosts")}
          run={() => api.DELETE("/apps/{app}/host-keys", ofApp(app))}
          success="Forgot the keys."
        />
      }
    >
      <Table
        label="Remembered SSH keys"
        rows={keys}
        rowKey={({ host }) => host}
        columns={{
          Server: ({ host, algorithm }) => (
            <Detailed detail={algorithm}>
              <strong>{host}</strong>
            </Detailed>
          ),
          Fingerprint: ({ fingerprint }) => <code>{fingerprint}</code>,
        }}
      />
    </Section>
  );
}
