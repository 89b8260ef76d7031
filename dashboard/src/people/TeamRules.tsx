import { Plus, Trash2 } from "lucide-react";

import { api, POLL_SLOWLY, useApi } from "../api/client";
import { whyNotAdministrator, whyNotInTeam } from "../api/permissions";
import { useSession, useUser } from "../api/session";
import type { LoginRule } from "../api/types";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Check } from "../ui/Choice";
import { Field } from "../ui/Form";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Table } from "../ui/Table";
import { TeamLimits } from "./TeamLimits";

const LOGIN_RULES: Record<LoginRule, { label: string; hint: string }> = {
  any: { label: "Any login", hint: "A password is enough to work in this team." },
  "second-factor": { label: "Second factor", hint: "Members need a second factor, or a login by single sign-on." },
  "single-sign-on": { label: "Single sign-on", hint: "Members must log in through the identity provider." },
};

export function TeamRules({ team }: { team: string }) {
  const rules = useApi("get", "/teams/{team}/rules", { params: { path: { team } } }, POLL_SLOWLY);

  return (
    <Loaded query={rules}>
      {({ login_rule, domains, limits }) => (
        <>
          <Section
            title="Login rule"
            badge={<Badge tone={login_rule === "any" ? "neutral" : "success"}>{LOGIN_RULES[login_rule].label}</Badge>}
            description={LOGIN_RULES[login_rule].hint}
            actions={<ChangeLoginRule team={team} present={login_rule} />}
          />
          <ReservedDomains team={team} domains={domains} />
          <TeamLimits team={team} limits={limits} />
        </>
      )}
    </Loaded>
  );
}

function ChangeLoginRule({ team, present }: { team: string; present: LoginRule }) {
  const { has_sso } = useSession();

  return (
    <Action
      label="Change rule"
      disabledReason={whyNotInTeam(useUser(), "admin", team)}
      title={`Change the login rule of ${team}`}
      description="Members whose login does not meet the rule lose access at once, until it does. Cluster administrators are exempt."
      submitLabel="Save rule"
      command={(value) => flynn("team", "require", team, value("rule") === "any" ? "nothing" : value("rule"))}
      run={(value) => api.PUT("/teams/{team}/login-rule/{rule}", { params: { path: { team, rule: value("rule") } } })}
      success="Saved the login rule."
    >
      <fieldset>
        <legend>The team requires</legend>
        {Object.entries(LOGIN_RULES)
          .filter(([rule]) => rule !== "single-sign-on" || has_sso || rule === present)
          .map(([rule, texts]) => (
            <Check key={rule} type="radio" name="rule" value={rule} defaultChecked={rule === present} {...texts} />
          ))}
      </fieldset>
    </Action>
  );
}

function ReservedDomains({ team, domains }: { team: string; domains: string[] }) {
  const reason = whyNotAdministrator(useUser());
  const ofDomain = (domain: string) => ({ params: { path: { team, domain } } });

  return (
    <Section
      title="Reserved domains"
      description="No other team can add a route to these domains, or to the names below them."
      actions={
        <Action
          label="Reserve domain"
          icon={Plus}
          disabledReason={reason}
          title={`Reserve a domain for ${team}`}
          description="Only this team can then add routes to the domain and to the names below it."
          submitLabel="Reserve"
          command={(value) => flynn("team", "domain", "add", team, value("domain").trim())}
          run={(value) => api.PUT("/teams/{team}/domains/{domain}", ofDomain(value("domain").trim()))}
          success="Reserved the domain."
        >
          <Field name="domain" label="Domain" placeholder="example.com" autoFocus />
        </Action>
      }
    >
      <Table
        label="Reserved domains"
        rows={domains}
        rowKey={(domain) => domain}
        empty={<p className="muted">No domain is reserved for this team.</p>}
        columns={{ Domain: (domain) => <strong>{domain}</strong> }}
        actions={(domain) => (
          <Action
            icon={Trash2}
            disabledReason={reason}
            title={`End the reservation of ${domain}`}
            description="The team keeps its routes. Other teams can then add routes to the names that are free."
            submitLabel="End reservation"
            isDestructive
            command={() => flynn("team", "domain", "remove", team, domain)}
            run={() => api.DELETE("/teams/{team}/domains/{domain}", ofDomain(domain))}
            success="Ended the reservation."
          />
        )}
      />
    </Section>
  );
}
