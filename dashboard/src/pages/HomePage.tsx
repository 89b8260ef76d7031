import { useSession, useUser } from "../api/session";
import type { Role, User } from "../api/types";
import { ClientDownload } from "../components/ClientDownload";
import { CopyBlock } from "../ui/CopyBlock";
import { Badge, PageHeading, Section } from "../ui/Page";

const ROLE_NAMES: Record<Role, string> = { viewer: "Viewer", developer: "Developer", admin: "Admin" };

export function HomePage() {
  const session = useSession();
  const user = useUser();

  return (
    <>
      <PageHeading
        title={user.name ? `Welcome, ${user.name}` : "Welcome"}
        description={
          <>
            You are logged in as <strong>{user.email}</strong>.
          </>
        }
      />
      <Roles user={user} />
      <Section title="Get the client" description="Deploy and manage your apps from the command line.">
        <ClientDownload clients={session.clients} />
      </Section>
      <Section title="Log in from your terminal" description="Run this command, then confirm in your browser.">
        <CopyBlock label="Login command" text={session.login_command} />
      </Section>
    </>
  );
}

function Roles({ user }: { user: User }) {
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
