import type { ReactNode } from "react";

import { ROLE_NAMES } from "../api/permissions";
import type { Role } from "../api/types";
import { Check } from "../ui/Choice";

const ROLES = [
  ["viewer", "Sees apps, logs and metrics, but no secrets. Changes nothing."],
  ["developer", "Also deploys, scales, runs commands and reads secrets."],
  ["admin", "Also deletes apps and their data, protects apps, and gives roles."],
] as const;

export function RoleField({ initial = "developer", children }: { initial?: Role; children?: ReactNode }) {
  return (
    <fieldset>
      <legend>Role</legend>
      {ROLES.map(([role, hint]) => (
        <Check
          key={role}
          type="radio"
          name="role"
          value={role}
          label={ROLE_NAMES[role]}
          hint={hint}
          defaultChecked={role === initial}
        />
      ))}
      {children}
    </fieldset>
  );
}
