import { Pencil, PowerOff } from "lucide-react";

import { api } from "../api/client";
import { whyNot } from "../api/permissions";
import type { Autoscale } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Advice } from "../ui/Banner";
import { CountField } from "../ui/Form";
import { describeRule, readRule, ruleArguments } from "./rules";

export function AutoscaleRow({ type, rule, problem }: { type: string; rule?: Autoscale; problem?: string }) {
  const app = useApp();
  const params = { path: { app: app.id, process: type } };

  return (
    <li className="row">
      <div className="grow">
        <strong>Autoscaling of {type}</strong>
        <div className="hint">{rule ? describeRule(rule) : "Off"}</div>
        {rule && problem && (
          <div className="hint text-warning">
            <Advice text={problem} />
          </div>
        )}
      </div>
      {rule && (
        <Action
          icon={PowerOff}
          disabledReason={whyNot(app, "operate")}
          title={`Stop autoscaling ${type}`}
          description="The process type keeps its present number of jobs."
          submitLabel="Turn off"
          command={() => flynnApp(app, "autoscale", "off", type)}
          run={() => api.DELETE("/apps/{app}/autoscale/{process}", { params })}
          success={`Turned autoscaling off for ${type}.`}
        />
      )}
      <Action
        icon={Pencil}
        disabledReason={whyNot(app, "operate")}
        title={`Autoscale ${type}`}
        description="Give at least one target for a single job. The target that needs the most jobs decides."
        submitLabel="Save"
        command={(value) => flynnApp(app, "autoscale", "set", type, ruleArguments(readRule(value)))}
        run={(value) => api.PUT("/apps/{app}/autoscale/{process}", { params, body: readRule(value) })}
        success={`Saved the rule for ${type}.`}
      >
        <div className="two-columns">
          <CountField name="min" label="Minimum jobs" autoFocus count={rule?.min ?? 1} />
          <CountField name="max" label="Maximum jobs" count={rule?.max} />
        </div>
        <CountField
          name="requests"
          label="Requests in flight"
          isRequired={false}
          count={rule?.requests}
          hint="Choose a little less than one job can handle at once."
        />
        <CountField name="cpu" label="Percent of a core" isRequired={false} count={rule?.cpu} />
        <CountField
          name="queue"
          label="Queue entries"
          isRequired={false}
          count={rule?.queue}
          hint="The app must report the length of its queue at least every two minutes."
        />
      </Action>
    </li>
  );
}
