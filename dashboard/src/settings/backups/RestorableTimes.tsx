import { POLL, useApi } from "../../api/client";
import { useApp } from "../../app/useApp";
import { formatDateTime } from "../../text/format";
import { Section } from "../../ui/Page";
import { Loaded } from "../../ui/States";

/** Shows the times that the archived log of a database covers, and the gaps between them. */
export function RestorableTimes({ id }: { id: string }) {
  const params = { path: { app: useApp().id, id } };
  const ranges = useApi("get", "/apps/{app}/resources/{id}/restorable-times", { params }, POLL);
  const gaps = useApi("get", "/apps/{app}/resources/{id}/archive-gaps", { params }, POLL).data ?? [];

  return (
    <Section title="Restorable times">
      <Loaded query={ranges}>
        {(all) => {
          const times = all.map(({ from, to }) => `from ${formatDateTime(from)} to ${formatDateTime(to)}`);
          return times.length > 0 ? (
            <p>You can restore this database to any second {times.join(", and ")}.</p>
          ) : (
            <p>
              You can restore this database only to the times of its copies. Other times need an archived log, which the
              cluster keeps for PostgreSQL and MySQL if backups have a destination.
            </p>
          );
        }}
      </Loaded>
      {gaps.map(({ from, to, reason }) => (
        <p key={from} className="muted">
          The log has a gap from {formatDateTime(from)} to {to ? formatDateTime(to) : "the next full copy"}: {reason}.
        </p>
      ))}
    </Section>
  );
}
