/** One value for each time of a chart. Nothing was measured where a value is null. */
export type Values = (number | null)[];

export function sum(values: Values): number {
  return values.reduce<number>((total, value) => total + (value ?? 0), 0);
}

export function latest(values: Values): number | undefined {
  return values.findLast((value) => value !== null);
}

export function formatValue(value: number | null | undefined, format: (value: number) => string): string {
  return typeof value === "number" ? format(value) : "–";
}
