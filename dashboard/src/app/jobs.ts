import { useApi } from "../api/client";
import type { Job } from "../api/types";
import { useApp } from "./useApp";

/** Returns a name such as `web.1`, as the client shows it. */
export function jobName(job: Job): string {
  return `${job.type ?? "run"}.${job.meta?.["flynn-job-number"] ?? job.uuid.slice(0, 8)}`;
}

function sortByName(jobs: Job[]): Job[] {
  return jobs.toSorted((a, b) => jobName(a).localeCompare(jobName(b), "en", { numeric: true }));
}

export function useActiveJobs() {
  const app = useApp();
  return useApi(
    "get",
    "/apps/{app}/jobs",
    { params: { path: { app: app.id }, query: { active: true } } },
    { select: sortByName },
  );
}
