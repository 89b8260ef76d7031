import { Info, TriangleAlert } from "lucide-react";
import type { ReactNode } from "react";

interface Props {
  tone: "busy" | "warning" | "error";
  title: string;
  actions?: ReactNode;
  children?: ReactNode;
}

/** Describes a state that deserves attention, and offers the next step. */
export function Banner({ tone, title, actions, children }: Props) {
  return (
    <div className={`banner ${tone}`} role="status">
      {tone === "busy" ? <Info /> : <TriangleAlert />}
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

/** Shows advice from the API, in which backticks mark commands. */
export function Advice({ text }: { text: string }) {
  return text.split("`").map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part));
}
