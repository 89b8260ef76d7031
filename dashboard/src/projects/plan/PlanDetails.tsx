// The lists of a plan. Each list shows nothing if it is empty.

import type { ReactNode } from "react";

import type { FileNotice, PlannedChange } from "../../api/types";
import { Advice } from "../../ui/Banner";
import { ChangeBadge } from "../../ui/ChangeList";

const KINDS = { add: "added", change: "changed", remove: "removed" } as const;

export function FileNotices({ title, notices, isError }: { title: string; notices: FileNotice[]; isError?: boolean }) {
  return (
    <TitledList title={title}>
      {notices.map(({ file, line, column, text }, index) => (
        <li key={index} className={isError ? "text-error" : undefined}>
          {line > 0 && <span className="hint block">{`${file}, line ${line}, column ${column}`}</span>}
          <Advice text={text} />
        </li>
      ))}
    </TitledList>
  );
}

export function Changes({ changes }: { changes: PlannedChange[] }) {
  const services = [...new Set(changes.map(({ service }) => service))];

  return services.map((service) => (
    <TitledList key={service} title={`Changes to ${service || "the project"}`}>
      {changes
        .filter((change) => change.service === service)
        .map((change, index) => (
          <li key={index} className="inline">
            <ChangeBadge kind={KINDS[change.kind]} />
            <span className="grow">
              {describe(change)}
              {change.is_drift && (
                <span className="text-warning block">Drift: this replaces a change that was made by hand.</span>
              )}
            </span>
          </li>
        ))}
    </TitledList>
  ));
}

export function KeptSettings({ kept }: { kept: PlannedChange[] }) {
  return (
    <TitledList title="Settings that are kept, because the file does not mention them">
      {kept.map((change, index) => (
        <li key={index}>
          {change.service}: {describe(change)}
        </li>
      ))}
    </TitledList>
  );
}

function describe({ setting, detail }: PlannedChange): string {
  return detail ? `${setting}: ${detail}` : setting;
}

function TitledList({ title, children }: { title: string; children: ReactNode[] }) {
  if (children.length === 0) return null;

  return (
    <div className="stack tight">
      <h3>{title}</h3>
      <ul className="list" aria-label={title}>
        {children}
      </ul>
    </div>
  );
}
