import type { ReactNode } from "react";

import type { BackupCopy } from "../../api/types";
import { capitalize, formatBytes } from "../../text/format";
import { Status } from "../../ui/Badge";
import { Section } from "../../ui/Page";
import { Detailed, Table } from "../../ui/Table";
import { Time } from "../../ui/Time";
import type { Item } from "./items";

const TONES = {
  writing: "busy",
  stored: "warning",
  good: "success",
  unproven: "warning",
  failed: "error",
  missing: "error",
} as const;

export function CopyStatus({ copy: { state, error, left_out: leftOut } }: { copy: BackupCopy }) {
  return (
    <Detailed detail={capitalize(error) || leftOut.map((text) => `Lacks ${text}.`).join(" ")}>
      <Status tone={TONES[state]}>{capitalize(state)}</Status>
    </Detailed>
  );
}

interface Props {
  item: Item;
  description: string;
  actions?: (copy: BackupCopy) => ReactNode;
}

export function Copies({ item, description, actions }: Props) {
  return (
    <Section title="Copies" description={description}>
      <Table
        label={`Copies of ${item.name}`}
        rows={item.copies}
        rowKey={({ backup }) => backup}
        empty={<p className="muted">No backup has this {item.kind} yet.</p>}
        columns={{
          Started: ({ backup, created_at }) => (
            <Detailed detail={backup}>
              <Time value={created_at} />
            </Detailed>
          ),
          State: (copy) => <CopyStatus copy={copy} />,
          Size: ({ size_bytes: bytes }) => (bytes ? formatBytes(bytes) : "–"),
        }}
        actions={actions}
      />
    </Section>
  );
}
