import { capitalize } from "../text/format";
import { Badge } from "./Badge";

const TONES = { added: "success", changed: "busy", removed: "error" } as const;

export interface Change {
  kind: keyof typeof TONES;
  text: string;
}

export function ChangeBadge({ kind }: Pick<Change, "kind">) {
  return <Badge tone={TONES[kind]}>{capitalize(kind)}</Badge>;
}

export function ChangeList({ changes }: { changes: Change[] }) {
  if (changes.length === 0) return null;
  return (
    <ul className="list change-list" aria-label="Changes" tabIndex={0}>
      {changes.map(({ kind, text }) => (
        <li key={text} className="inline">
          <ChangeBadge kind={kind} />
          {text}
        </li>
      ))}
    </ul>
  );
}
