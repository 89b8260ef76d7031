import { Minus, Plus } from "lucide-react";
import { useState } from "react";

import { refreshAll } from "../api/cache";
import { api } from "../api/client";
import { whyNot } from "../api/permissions";
import type { JobCounts } from "../api/types";
import { useApp } from "../app/useApp";
import { useScaling } from "../scaling/useScaling";
import { flynnApp } from "../text/command";
import { plural } from "../text/format";
import { Action } from "../ui/Action";
import { Button } from "../ui/Button";
import { Section } from "../ui/Page";

export function Processes() {
  const app = useApp();
  return (
    <Section title="Processes" description="Choose how many jobs run for each process type.">
      <ul className="flush rows">
        {Object.entries(app.processes).map(([type, counts]) => (
          <Process key={type} type={type} counts={counts} />
        ))}
      </ul>
    </Section>
  );
}

function Process({ type, counts }: { type: string; counts: JobCounts }) {
  const app = useApp();
  const reason = whyNot(app, "operate");
  const [draft, setDraft] = useState<number | null>(null);
  const count = draft ?? counts.desired;

  const scaling = useScaling(app).data;
  const isAsleep = scaling?.asleep.includes(type);
  const isAutoscaled = Object.hasOwn(scaling?.settings.autoscale ?? {}, type);

  async function scale() {
    await api.PUT("/apps/{app}/scale/{release}", {
      params: { path: { app: app.id, release: app.release } },
      body: { state: "pending", new_processes: { [type]: count } },
    });
    await refreshAll();
    setDraft(null);
  }

  return (
    <li className="row">
      <div className="grow">
        <strong>{type}</strong>
        <div className="hint">
          {isAsleep ? "Asleep until the next request" : `${counts.running} of ${counts.desired} running`}
        </div>
      </div>
      <div className="stepper">
        <Button
          variant="quiet"
          icon={Minus}
          aria-label={`Fewer ${type} jobs`}
          disabledReason={reason}
          onPress={() => setDraft(Math.max(0, count - 1))}
        />
        <input
          inputMode="numeric"
          aria-label={`Number of ${type} jobs`}
          maxLength={4}
          readOnly={Boolean(reason)}
          value={count}
          onChange={(event) => setDraft(Number(event.target.value.replace(/\D/g, "")))}
        />
        <Button
          variant="quiet"
          icon={Plus}
          aria-label={`More ${type} jobs`}
          disabledReason={reason}
          onPress={() => setDraft(count + 1)}
        />
      </div>
      <Action
        label="Scale"
        variant={count === counts.desired ? "secondary" : "primary"}
        disabledReason={reason ?? (count === counts.desired ? "Change the number of jobs first." : undefined)}
        title={`Scale ${type} to ${plural(count, "job")}`}
        description={
          <>
            {isAsleep && count > 0
              ? `The app will wake with ${plural(count, `${type} job`)}.`
              : consequence(type, counts.desired, count)}
            {isAutoscaled && count > 0 && " The autoscaler takes this number only as a new starting point."}
          </>
        }
        submitLabel="Scale"
        isDestructive={count === 0}
        command={() => flynnApp(app, "scale", `${type}=${count}`)}
        run={scale}
        success={`Scaling ${type} to ${plural(count, "job")}.`}
      />
    </li>
  );
}

function consequence(type: string, from: number, to: number): string {
  if (to > from) return `Flynn starts ${plural(to - from, "more job")} of the current release.`;
  if (to === 0) return `All ${type} jobs stop, so requests to them fail. Files outside of volumes are lost.`;
  return `Flynn stops ${plural(from - to, "job")}. A stopped job loses its files outside of volumes.`;
}
