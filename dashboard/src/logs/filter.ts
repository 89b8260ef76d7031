import { findRange, startOf } from "../metrics/useMetrics";
import { flynnApp, option } from "../text/command";

export interface LogFilter {
  text: string;
  isRegex: boolean;
  /** `run` stands for one-off jobs. */
  type: string;
  job: string;
  /** `live`, `custom`, or the name of a range such as `24h`. */
  range: string;
  /** The bounds of a custom range, in RFC 3339. */
  since: string;
  until: string;
}

/** Returns "" for a text that is not a time. */
export function isoTime(text: string): string {
  return Number.isNaN(Date.parse(text)) ? "" : new Date(text).toISOString();
}

export function readFilter(query: URLSearchParams): LogFilter {
  const get = (name: string) => query.get(name) ?? "";
  return {
    text: get("q"),
    isRegex: query.has("regex"),
    type: get("type"),
    job: get("job"),
    // Only stored lines can be searched.
    range: get("range") || (get("q") ? "24h" : "live"),
    since: isoTime(get("since")),
    until: isoTime(get("until")),
  };
}

/** Returns the parameters that following and searching share. */
export function jobParameters({ type, job }: LogFilter): { process_type?: string; job_id?: string } {
  return { ...(type && { process_type: type === "run" ? "" : type }), ...(job && { job_id: job }) };
}

export function searchParameters(filter: LogFilter) {
  const times =
    filter.range === "custom"
      ? { since: filter.since || undefined, until: filter.until || undefined }
      : { since: startOf(findRange(filter.range)) };
  return { ...jobParameters(filter), ...times, grep: filter.text, regex: filter.isRegex };
}

export function logCommand(app: { name: string }, filter: LogFilter): string {
  const { process_type: type } = jobParameters(filter);
  const jobs = [...(type === undefined ? [] : ["-t", type]), ...option("-j", filter.job)];
  if (filter.range === "live") return flynnApp(app, "log", "-f", jobs);

  const times =
    filter.range === "custom"
      ? [...option("--since", filter.since), ...option("--until", filter.until)]
      : ["--since", filter.range];
  return flynnApp(app, "log", times, option("--grep", filter.text), filter.isRegex && "--regex", jobs);
}
