import { CircleStop, ScrollText, SquareTerminal } from "lucide-react";
import { Link } from "react-router";

import { api } from "../api/client";
import { whyNot } from "../api/permissions";
import type { Job } from "../api/types";
import { jobName, useActiveJobs } from "../app/jobs";
import { useApp } from "../app/useApp";
import { appPath } from "../shell/places";
import { flynnApp } from "../text/command";
import { capitalize } from "../text/format";
import { Action } from "../ui/Action";
import { Status } from "../ui/Badge";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";

export function Jobs() {
  const jobs = useActiveJobs();

  return (
    <Section title="Jobs">
      <Loaded query={jobs}>
        {(rows) => (
          <Table
            label="Jobs"
            rows={rows}
            rowKey={(job) => job.uuid}
            pageSize={10}
            empty={<p className="muted">No job is running.</p>}
            columns={{
              Job: (job) => (
                <Detailed detail={job.host_id}>
                  <strong>{jobName(job)}</strong>
                </Detailed>
              ),
              State: ({ state, host_error }) => (
                <Detailed detail={host_error}>
                  <Status tone={state === "up" ? "success" : "busy"}>{capitalize(state ?? "pending")}</Status>
                </Detailed>
              ),
              Created: (job) => <Time value={job.created_at} />,
            }}
            actions={(job) => job.id && <JobActions job={job} id={job.id} />}
          />
        )}
      </Loaded>
    </Section>
  );
}

function JobActions({ job, id }: { job: Job; id: string }) {
  const app = useApp();
  const name = jobName(job);

  return (
    <>
      <Link className="button quiet icon-only" title={`Log of ${name}`} to={appPath(app, `/logs?job=${id}`)}>
        <ScrollText />
      </Link>
      <Link className="button quiet icon-only" title={`Terminal in ${name}`} to={appPath(app, `/terminal?job=${id}`)}>
        <SquareTerminal />
      </Link>
      <Action
        icon={CircleStop}
        disabledReason={whyNot(app, "operate")}
        title={`Stop ${name}`}
        description={`The job loses its unfinished work and its files outside of volumes. ${job.type ? "Flynn then starts a replacement." : "Nothing starts a one-off job again."}`}
        submitLabel="Stop job"
        isDestructive
        command={() => flynnApp(app, "kill", id)}
        run={() => api.DELETE("/apps/{app}/jobs/{job}", { params: { path: { app: app.id, job: id } } })}
        success={`Stopped ${name}.`}
      />
    </>
  );
}
