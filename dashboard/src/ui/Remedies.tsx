import { capitalize } from "../text/format";

interface Props {
  label: string;
  items: { description: string; remedy: string }[];
}

/** Lists things that a person may have to end, each with the command or the advice for that. */
export function Remedies({ label, items }: Props) {
  return (
    <ul className="list" aria-label={label}>
      {items.map(({ description, remedy }) => (
        <li key={description + remedy}>
          {capitalize(description)}
          <span className="hint block">{remedy.startsWith("flynn ") ? <code>{remedy}</code> : capitalize(remedy)}</span>
        </li>
      ))}
    </ul>
  );
}
