import { useBeforeUnload, useBlocker } from "react-router";

import { Button } from "./Button";
import { Dialog } from "./Dialog";

/** While it is rendered, asks before the person leaves the page. */
export function LeaveGuard({ title, loss }: { title: string; loss: string }) {
  const blocker = useBlocker(({ currentLocation, nextLocation }) => currentLocation.pathname !== nextLocation.pathname);
  useBeforeUnload((event) => event.preventDefault());
  if (blocker.state !== "blocked") return null;

  return (
    <Dialog title={title} description={loss} onClose={blocker.reset}>
      <div className="actions">
        <Button variant="danger" onPress={blocker.proceed}>
          Leave
        </Button>
        <Button variant="quiet" autoFocus onPress={blocker.reset}>
          Stay
        </Button>
      </div>
    </Dialog>
  );
}
