// Forwards the requests of the development server's pages to the dashboard of a cluster.

import type { IncomingHttpHeaders } from "node:http";
import type { ProxyOptions } from "vite";

/** The paths that the controller answers itself. Vite serves all others. */
const CONTROLLER_PATHS = "^/(api|auth|clients)/";

/** Browsers may refuse a cookie with this prefix or with `Secure` over plain HTTP, so it gets another name there. */
const CLUSTER_PREFIX = "__Host-";
const LOCAL_PREFIX = "flynn-dev-";

export function clusterProxy(env: NodeJS.ProcessEnv): Record<string, ProxyOptions> {
  const domain = env.DOMAIN ?? "demo.localhost";
  const site = `dashboard.${domain}`;
  const isLocal = domain.endsWith(".localhost");
  // Browsers resolve the names below localhost themselves, but Node.js does not.
  const address = env.ADDRESS ?? (isLocal ? "127.0.0.1" : site);

  return {
    [CONTROLLER_PATHS]: {
      target: `https://${address}`,
      headers: { host: site },
      // Each local cluster has a new certificate authority. Passwords for any other cluster need a verified connection.
      secure: !isLocal,
      // For the terminal.
      ws: true,
      // Vite calls this before it forwards a request or a WebSocket.
      bypass(request) {
        adaptRequest(request.headers, site);
      },
      configure(proxy) {
        proxy.on("proxyRes", ({ headers }) => {
          headers["set-cookie"] &&= headers["set-cookie"].map(toLocalCookie);
        });
      },
    },
  };
}

/** Makes a request of our own pages look as if it came from the cluster's dashboard. */
export function adaptRequest(headers: IncomingHttpHeaders, site: string) {
  // Any other origin stays, so that the controller still refuses what a foreign page has sent.
  if (headers.origin === `http://${headers.host ?? ""}`) headers.origin = `https://${site}`;

  // All ports of localhost share their cookies, and those of other programs must not reach the cluster.
  const cookies = (headers.cookie ?? "").split(";").map((cookie) => cookie.trim());
  const own = cookies.filter((cookie) => cookie.startsWith(LOCAL_PREFIX));
  headers.cookie = own.map((cookie) => cookie.replace(LOCAL_PREFIX, CLUSTER_PREFIX)).join("; ");
}

/** Takes the value of a `Set-Cookie` header. */
export function toLocalCookie(line: string) {
  return line.replace(CLUSTER_PREFIX, LOCAL_PREFIX).replace("; Secure", "");
}
