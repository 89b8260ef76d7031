import { PageHeading } from "../ui/Page";
import { NewToken } from "./NewToken";
import { Tokens } from "./Tokens";

export function TokensPage() {
  return (
    <>
      <PageHeading
        title="Tokens"
        description="Tokens for scripts, and logins on other machines. Create a token that outlasts its author on the page of a team."
        actions={<NewToken />}
      />
      <div className="card stack">
        <Tokens />
      </div>
    </>
  );
}
