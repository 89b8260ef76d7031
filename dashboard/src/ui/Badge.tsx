import type { ReactNode } from "react";

export type Tone = "neutral" | "success" | "busy" | "warning" | "error";

interface Props {
  tone?: Tone;
  children: ReactNode;
}

export function Badge({ tone = "neutral", children }: Props) {
  return <span className={`badge ${tone}`}>{children}</span>;
}

/** A coloured dot with a text. It is calmer than a badge in lists. */
export function Status({ tone = "neutral", children }: Props) {
  return <span className={`status ${tone}`}>{children}</span>;
}
