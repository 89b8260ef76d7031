import { formatDateTime, formatRelative } from "../text/format";
import { createStore } from "./store";

const TICK_INTERVAL_MS = 15_000;

const clock = createStore(Date.now());
setInterval(() => clock.update(() => Date.now()), TICK_INTERVAL_MS);

/** Shows a time such as "5 minutes ago", and keeps it current. */
export function Time({ value, fallback = "Never" }: { value: string | null | undefined; fallback?: string }) {
  const now = clock.useValue();
  // The API writes an unset time as the year 1.
  if (!value || value.startsWith("0001")) return fallback;
  return (
    <time dateTime={value} title={formatDateTime(value)}>
      {formatRelative(value, now)}
    </time>
  );
}
