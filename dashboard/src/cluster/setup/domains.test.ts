import { expect, test } from "vitest";

import { isDomain, movedDashboard, normalizeDomain } from "./domains";

test.each([" Example.COM ", "https://example.com/", "*.example.com", "example.com."])("%j is example.com", (typed) => {
  expect(normalizeDomain(typed)).toBe("example.com");
});

test.each(["", "example", "192.0.2.1", "a..b", "-a.example", "a b.example", "example.com/a"])(
  "%j is no domain",
  (name) => {
    expect(isDomain(name)).toBe(false);
  },
);

test.each([
  ["dashboard.old.example", "https://dashboard.new.example"],
  ["flynn-dashboard.old.example", "https://flynn-dashboard.new.example"],
  ["192.0.2.1", undefined],
  ["dashboard.company.example", undefined],
])("a move takes the dashboard at %s to %s", (hostname, address) => {
  expect(movedDashboard(hostname, "old.example", "new.example")).toBe(address);
});
