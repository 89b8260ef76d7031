import { useMutation } from "@tanstack/react-query";

import { auth } from "../api/auth";
import { Button } from "../ui/Button";
import { ErrorNotice } from "../ui/Notice";

interface Props {
  next: string;
  invitation?: string;
}

export function SsoButton({ next, invitation = "" }: Props) {
  const start = useMutation({ mutationFn: auth.startSso, onSuccess: ({ url }) => location.assign(url) });

  return (
    <>
      <ErrorNotice error={start.error} />
      <div className="actions">
        <Button isPending={start.isPending} onPress={() => start.mutate({ next, invitation })}>
          Continue with single sign-on
        </Button>
      </div>
    </>
  );
}
