import { useMutation } from "@tanstack/react-query";
import { Link, useSearchParams } from "react-router";

import { auth } from "../api/auth";
import { useUser } from "../api/session";
import { Button } from "../ui/Button";
import { CopyBlock } from "../ui/CopyBlock";
import { ErrorNotice, Notice } from "../ui/Notice";
import { TaskPage } from "../ui/Page";

/** The consent page of `flynn login`. Anybody can link here, so only the button issues a code. */
export function AuthorizePage() {
  const user = useUser();
  const [query] = useSearchParams();
  const authorize = useMutation({
    mutationFn: () => auth.authorize(Object.fromEntries(query)),
    onSuccess({ redirect }) {
      if (redirect) location.replace(redirect);
    },
  });

  if (authorize.data && !authorize.data.redirect) {
    return (
      <TaskPage
        title="Copy your code"
        description={
          <>
            Paste this code into the terminal where <code>flynn login</code> is waiting.
          </>
        }
      >
        <CopyBlock label="Login code" text={authorize.data.code} />
        <Notice tone="warning">
          <strong>Never pass this code to somebody else.</strong> It would let them act as you.
        </Notice>
      </TaskPage>
    );
  }

  return (
    <TaskPage
      title="Connect your terminal"
      description={
        <>
          The command-line client will act as <strong>{user.email}</strong>, with all of your roles.
        </>
      }
    >
      <Notice tone="warning">
        Continue only if you just ran <code>flynn login</code> yourself. If you get a code, never pass it to somebody
        else.
      </Notice>
      <ErrorNotice error={authorize.error} />
      <div className="actions">
        <Button
          variant="primary"
          isPending={authorize.isPending || authorize.isSuccess}
          onPress={() => authorize.mutate()}
        >
          Log in the command-line client
        </Button>
        <Link className="button quiet" to="/">
          Cancel
        </Link>
      </div>
    </TaskPage>
  );
}
