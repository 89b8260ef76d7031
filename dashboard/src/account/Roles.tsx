import { ROLE_NAMES } from "../api/permissions";
import type { User } from "../api/types";
import { Badge } from "../ui/Badge";
import { Section } from "../ui/Page";

export function Roles({ user }: { user: User }) {
  if (!user.is_admin && user.grants.length === 0) {
    return <Section title="Your roles" description="You have no role yet. Ask an admin of your team to add you." />;
  }

  return (
    <Section title="Your roles">
      <ul className="list">
        {user.is_admin && (
          <li className="row">
            Whole cluster<Badge>Administrator</Badge>
          </li>
        )}
        {user.grants.map(({ team, app, role }) => (
          <li key={`${team}/${app}/${role}`} className="row">
            <span>
              {app ? "App" : "Team"} <strong>{app || team}</strong>
            </span>
            <Badge>{ROLE_NAMES[role]}</Badge>
          </li>
        ))}
      </ul>
    </Section>
  );
}
