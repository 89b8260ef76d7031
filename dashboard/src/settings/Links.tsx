import { Plus, Unlink } from "lucide-react";

import { api, ofApp, POLL, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { AppLink } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Field } from "../ui/Form";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";

export function Links() {
  const app = useApp();
  const links = useApi("get", "/apps/{app}/links", ofApp(app), POLL);

  return (
    <Section
      title="Links"
      description="A link lets the jobs of one app connect to the jobs of another app."
      actions={<AddLink />}
    >
      <Loaded query={links}>
        {(rows) => (
          <Table
            label="Links"
            rows={rows}
            rowKey={(link) => `${link.app}/${link.target}`}
            empty={<p className="muted">No link leads from or to this app.</p>}
            columns={{
              Direction: (link) => <strong>{link.app === app.name ? "Outgoing" : "Incoming"}</strong>,
              From: (link) => <Detailed detail={link.team && `Team ${link.team}`}>{link.app}</Detailed>,
              To: (link) => <Detailed detail={link.target_team && `Team ${link.target_team}`}>{link.target}</Detailed>,
            }}
            actions={(link) => <RemoveLink link={link} />}
          />
        )}
      </Loaded>
    </Section>
  );
}

function AddLink() {
  const app = useApp();

  return (
    <Action
      label="Add link"
      icon={Plus}
      disabledReason={whyNot(app, "deploy")}
      title={`Let ${app.name} reach another app`}
      description="You need the right to deploy both apps. Only a cluster administrator can link the apps of two teams."
      submitLabel="Add link"
      command={(value) => flynnApp(app, "link", value("target").trim())}
      run={(value) =>
        api.PUT("/network/links/{app}/{target}", { params: { path: { app: app.id, target: value("target").trim() } } })
      }
      success="Added the link."
    >
      <Field name="target" label="Name of the other app" autoFocus />
    </Action>
  );
}

function RemoveLink({ link: { app: source, target } }: { link: AppLink }) {
  const app = useApp();

  return (
    <Action
      icon={Unlink}
      disabledReason={whyNot(app, "deploy")}
      title={`Remove the link from ${source} to ${target}`}
      description={`The jobs of ${source} can no longer connect to the jobs of ${target}, if the cluster isolates its apps.`}
      submitLabel="Remove link"
      isDestructive
      command={() => flynnApp(app, "unlink", source === app.name ? target : ["--from", source])}
      run={() => api.DELETE("/network/links/{app}/{target}", { params: { path: { app: source, target } } })}
      success="Removed the link."
    />
  );
}
