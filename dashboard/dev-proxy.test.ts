import { expect, test } from "vitest";
import { adaptRequest, toLocalCookie } from "./dev-proxy.ts";

const SITE = "dashboard.example.com";

test.each([
  ["http://localhost:5173", "https://dashboard.example.com"],
  ["http://localhost:8000", "http://localhost:8000"],
  [undefined, undefined],
])("the origin %s reaches the cluster as %s", (origin, expected) => {
  const headers = { host: "localhost:5173", origin };
  adaptRequest(headers, SITE);
  expect(headers.origin).toBe(expected);
});

test("only the cluster's own cookies return to it", () => {
  const stored = toLocalCookie("__Host-session=abc; Path=/; Secure; HttpOnly");
  expect(stored).toBe("flynn-dev-session=abc; Path=/; HttpOnly");

  const headers = { cookie: "other=1; flynn-dev-session=abc" };
  adaptRequest(headers, SITE);
  expect(headers.cookie).toBe("__Host-session=abc");
});
