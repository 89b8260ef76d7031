import { memo } from "react";
import { Link } from "react-router";

import type { AppSummary } from "../api/types";
import { appPath } from "../shell/places";
import { formatNumber, plural } from "../text/format";
import { Status } from "../ui/Badge";
import { Time } from "../ui/Time";
import { AppAddress } from "./AppAddress";
import { describeHealth } from "./health";

export const AppRow = memo(function AppRow({ app }: { app: AppSummary }) {
  const { tone, label } = describeHealth(app);
  const counts = Object.values(app.processes);
  const running = counts.reduce((sum, count) => sum + count.running, 0);
  const desired = counts.reduce((sum, count) => sum + count.desired, 0);
  const deploy = app.last_deploy;

  return (
    <div className="app-row">
      <div>
        <Link className="app-name truncate" to={appPath(app)}>
          {app.name}
        </Link>
        <div className="hint">
          <AppAddress url={app.url} />
        </div>
      </div>
      <div>
        <Status tone={tone}>{label}</Status>
        <div className="hint app-jobs">
          {running !== desired && `${running} of `}
          {plural(desired, "job")}
        </div>
      </div>
      <div>
        <div className="truncate">{deploy ? deploy.description : <span className="muted">No deploy yet</span>}</div>
        {deploy && (
          <div className="hint truncate">
            v{deploy.number} · <Time value={deploy.created_at} />
            {deploy.author && ` · ${deploy.author}`}
          </div>
        )}
      </div>
      <RequestBars counts={app.requests} />
    </div>
  );
});

function RequestBars({ counts }: { counts: number[] }) {
  const total = counts.reduce((sum, count) => sum + count, 0);
  const peak = Math.max(1, ...counts);
  const bars = counts.length > 0 ? counts : Array<number>(12).fill(0);

  return (
    <div className="request-bars" role="img" aria-label={`${plural(total, "request")} in the last hour`}>
      {bars.map((count, index) => (
        <i key={index} data-empty={count === 0} style={{ height: `${(100 * count) / peak}%` }} />
      ))}
      <span className="hint">{formatNumber(total)}</span>
    </div>
  );
}
