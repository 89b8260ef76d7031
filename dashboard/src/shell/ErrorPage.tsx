import { useRouteError } from "react-router";

import { Button } from "../ui/Button";
import { ErrorNotice } from "../ui/Notice";
import { TaskPage } from "../ui/Page";

/** Replaces a page that has thrown an exception, or whose code an update of the cluster has replaced. */
export function ErrorPage() {
  const error = useRouteError();
  return (
    <TaskPage title="Cannot show this page" description="The cluster may have been updated since you opened this tab.">
      {error instanceof Error && <ErrorNotice error={error} />}
      <Button variant="primary" onPress={() => location.reload()}>
        Reload
      </Button>
    </TaskPage>
  );
}
