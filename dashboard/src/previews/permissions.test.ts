import { expect, test } from "vitest";

import type { AppSummary, User } from "../api/types";
import { whyNotUsePreviews } from "./permissions";

const PROTECTED_APP = { team: "web", is_protected: true, actions: ["read"] } as AppSummary;

test.each([
  ["developer", "web", true],
  ["viewer", "web", false],
  ["developer", "ops", false],
])("a %s of the team %s may use the previews of web's protected app: %s", (role, team, isAllowed) => {
  const user = { is_admin: false, grants: [{ role, team }] } as User;
  expect(whyNotUsePreviews(user, PROTECTED_APP) === undefined).toBe(isAllowed);
});
