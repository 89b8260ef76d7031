import { Link } from "react-router";

import { api, ofApp, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import { useApp } from "../app/useApp";
import { AddMember, Members } from "../people/Members";
import { appScope } from "../people/scope";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Links } from "./Links";
import { MoveApp } from "./MoveApp";

export function AccessPage() {
  const app = useApp();
  const access = useApi("get", "/apps/{app}/access", ofApp(app));
  if (app.is_system)
    return <Section title="Access" description="Only cluster administrators have access to system apps." />;

  return (
    <>
      <Section
        title="Access"
        description="These people and all cluster administrators have access."
        actions={<AddMember scope={appScope(app)} />}
      >
        <Loaded query={access}>{({ grants }) => <Members scope={appScope(app)} grants={grants} />}</Loaded>
      </Section>
      <Links />
      <Protection />
      <Owner />
    </>
  );
}

function Protection() {
  const app = useApp();
  const isOn = app.is_protected;
  const verb = isOn ? "Unprotect" : "Protect";

  return (
    <Section
      title="Protection"
      badge={<Badge tone={isOn ? "success" : "neutral"}>{isOn ? "On" : "Off"}</Badge>}
      description="In a protected app, only admins can deploy, reveal secrets and run commands."
      actions={
        <Action
          label={verb}
          disabledReason={whyNot(app, "manage")}
          title={`${verb} ${app.name}`}
          description={
            isOn
              ? "Developers can then deploy, reveal secrets and run commands again."
              : "Developers and their tokens can then only read, scale and stop jobs."
          }
          submitLabel={verb}
          command={() => flynnApp(app, "access", verb.toLowerCase())}
          run={() => api.POST("/apps/{app}/access", { ...ofApp(app), body: { is_protected: !isOn } })}
          success={`Protection is ${isOn ? "off" : "on"}.`}
        />
      }
    />
  );
}

function Owner() {
  const app = useApp();

  return (
    <Section
      title="Team"
      description={
        <>
          The team <Link to={`/teams/${app.team}`}>{app.team}</Link> owns this app.
        </>
      }
      actions={<MoveApp />}
    />
  );
}
