const DOMAIN = /^([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)+[a-z0-9]([a-z0-9-]*[a-z0-9])?$/;

/** Also accepts an address that was copied from a browser, and the name of a wildcard record. */
export function normalizeDomain(typed: string): string {
  return typed
    .trim()
    .toLowerCase()
    .replace(/^(https?:\/\/)?(\*\.)?|\.?\/?$/g, "");
}

/** The last label tells a domain from an IP address. */
export function isDomain(name: string): boolean {
  return DOMAIN.test(name) && !/\.\d+$/.test(name);
}

/** Returns the address that replaces the dashboard's `hostname` in a move, or nothing if that name keeps working. */
export function movedDashboard(hostname: string, from: string, to: string): string | undefined {
  const label = ["dashboard", "flynn-dashboard"].find((name) => hostname === `${name}.${from}`);
  return label && from !== to ? `https://${label}.${to}` : undefined;
}
