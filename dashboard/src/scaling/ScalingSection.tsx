import { useApp } from "../app/useApp";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { AutoscaleRow } from "./AutoscaleRow";
import { SleepRow } from "./SleepRow";
import { useScaling } from "./useScaling";

export function ScalingSection() {
  const app = useApp();
  const query = useScaling(app);

  // A rule outlives its process type, and must still be shown so that it can be turned off.
  const rules = new Map(Object.entries(query.data?.settings.autoscale ?? {}));
  const types = [...new Set([...Object.keys(app.processes), ...rules.keys()])];

  return (
    <Section title="Sleep and autoscaling" description="Let the number of jobs follow the load.">
      <Loaded query={query}>
        {(scaling) => (
          <ul className="flush rows">
            <SleepRow scaling={scaling} />
            {types.map((type) => (
              <AutoscaleRow key={type} type={type} rule={rules.get(type)} problem={scaling.problems[type]} />
            ))}
          </ul>
        )}
      </Loaded>
    </Section>
  );
}
