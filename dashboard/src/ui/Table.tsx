import { type Key, type ReactNode, useState } from "react";

import { Button } from "./Button";

interface Props<Row> {
  label: string;
  rows: Row[];
  rowKey: (row: Row) => Key;
  /** The cells of a row, by the titles of their columns. */
  columns: Record<string, (row: Row) => ReactNode>;
  actions?: (row: Row) => ReactNode;
  empty?: ReactNode;
  /** The number of rows that are shown at first. */
  pageSize?: number;
}

/** A table inside a card. On a phone, each row becomes a block with labelled values. */
export function Table<Row>({ label, rows, rowKey, columns, actions, empty, pageSize = 25 }: Props<Row>) {
  const [limit, setLimit] = useState(pageSize);
  if (rows.length === 0) return empty;

  return (
    <>
      <div className="flush">
        <table className="table" aria-label={label}>
          <thead>
            <tr>
              {Object.keys(columns).map((title) => (
                <th key={title}>{title}</th>
              ))}
              {actions && (
                <th>
                  <span className="visually-hidden">Actions</span>
                </th>
              )}
            </tr>
          </thead>
          <tbody>
            {rows.slice(0, limit).map((row) => (
              <tr key={rowKey(row)}>
                {Object.entries(columns).map(([title, cell]) => (
                  <td key={title} data-title={title}>
                    <div>{cell(row)}</div>
                  </td>
                ))}
                {actions && (
                  <td className="row-actions">
                    <div>{actions(row)}</div>
                  </td>
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {rows.length > limit && (
        <Button variant="quiet" onPress={() => setLimit(4 * limit)}>
          Show more ({rows.length - limit})
        </Button>
      )}
    </>
  );
}

/** A main text with a smaller line below it. */
export function Detailed({ detail, children }: { detail: ReactNode; children: ReactNode }) {
  return (
    <>
      {children}
      {detail && <span className="hint block">{detail}</span>}
    </>
  );
}

/** Labelled values, side by side. Empty values are left out. */
export function Facts({ facts, look = "facts" }: { facts: Record<string, ReactNode>; look?: "facts" | "figures" }) {
  return (
    <dl className={look}>
      {Object.entries(facts).map(
        ([name, value]) =>
          value && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}
