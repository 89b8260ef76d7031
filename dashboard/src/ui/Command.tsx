import { CopyBlock } from "./CopyBlock";

/** Offers the command that does the same as a form or a view. */
export function Command({ text }: { text: string }) {
  return (
    <details className="disclosure">
      <summary>Show the flynn command</summary>
      <CopyBlock label="Equivalent command" text={text} />
    </details>
  );
}
