import { Link } from "react-router";

import { useApp } from "../app/useApp";
import { RANGES, useAppMetrics } from "../metrics/useMetrics";
import { ScalingSection } from "../scaling/ScalingSection";
import { flynnApp } from "../text/command";
import { CopyBlock } from "../ui/CopyBlock";
import { Section } from "../ui/Page";
import { Attention } from "./Attention";
import { Jobs } from "./Jobs";
import { Operations } from "./Operations";
import { Processes } from "./Processes";
import { Timeline } from "./Timeline";
import { TrafficFigures } from "./TrafficFigures";
import "./overview.css";

export function OverviewPage() {
  const app = useApp();
  const hasCode = Object.keys(app.processes).length > 0;
  const metrics = useAppMetrics(app, RANGES[0]);

  return (
    <>
      <Attention />
      {hasCode && <TrafficFigures metrics={metrics.data} period={RANGES[0].period} />}
      <div className="columns">
        <div className="page">
          <Operations />
          {hasCode ? (
            <>
              <Processes />
              {!app.is_system && <ScalingSection />}
              <Jobs />
            </>
          ) : (
            <Section
              title="Nothing runs yet"
              description={
                <>
                  Choose <strong>Deploy code</strong> above, or <Link to="/client">set up the command line</Link> and
                  push from your repository:
                </>
              }
            >
              <CopyBlock label="Push commands" text={`${flynnApp(app, "remote", "add")}\ngit push flynn main`} />
            </Section>
          )}
        </div>
        <Timeline />
      </div>
    </>
  );
}
