import { CircleCheck, Info, TriangleAlert } from "lucide-react";
import type { ReactNode } from "react";

import { capitalize } from "../text/format";

const ICONS = { busy: Info, success: CircleCheck, warning: TriangleAlert, error: TriangleAlert };

interface Props {
  tone: keyof typeof ICONS;
  title: string;
  actions?: ReactNode;
  children?: ReactNode;
}

/** Describes a state that deserves attention, and offers the next step. */
export function Banner({ tone, title, actions, children }: Props) {
  const Icon = ICONS[tone];
  return (
    <div className={`banner ${tone}`} role="status">
      <Icon />
      <div className="banner-text">
        <strong>{title}</strong>
        {children && <div>{children}</div>}
      </div>
      {actions && <div className="actions">{actions}</div>}
    </div>
  );
}

export function MissingHosts({ hosts }: { hosts: string[] }) {
  return (
    hosts.length > 0 && (
      <Banner tone="warning" title="Some data is missing">
        These hosts did not answer: {hosts.join(", ")}.
      </Banner>
    )
  );
}

interface AdviceProps {
  text: string;
  /** For a text that may begin with the name of an app. */
  keepsCase?: boolean;
}

/** Shows advice from the API, and sets its commands apart. They stand in backticks, or at the end after "type". */
export function Advice({ text, keepsCase = false }: AdviceProps) {
  const marked = (keepsCase ? text : capitalize(text)).replace(/(type:? )(flynn[^,;`]*)$/i, "$1`$2`");
  return marked.split("`").map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part));
}
