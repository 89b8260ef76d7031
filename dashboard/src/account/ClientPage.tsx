import { useSession } from "../api/session";
import { CopyBlock } from "../ui/CopyBlock";
import { PageHeading, Section } from "../ui/Page";
import { ClientDownload } from "./ClientDownload";

export function ClientPage() {
  const session = useSession();

  return (
    <div className="page narrow">
      <PageHeading title="Command line" description="Deploy and manage your apps from your terminal." />
      <Section title="1. Get the client">
        <ClientDownload clients={session.clients} />
      </Section>
      <Section title="2. Log in" description="Run this command, then confirm in your browser.">
        <CopyBlock label="Login command" text={session.login_command} />
      </Section>
      <Section title="3. Deploy" description="Run these commands in your project's git repository.">
        <CopyBlock label="Deploy commands" text={"flynn create\ngit push flynn main"} />
      </Section>
    </div>
  );
}
