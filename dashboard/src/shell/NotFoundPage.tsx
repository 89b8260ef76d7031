import { Link } from "react-router";

import { TaskPage } from "../ui/Page";

export function NotFoundPage() {
  return (
    <TaskPage title="Page not found" description="There is no page at this address.">
      <Link className="button" to="/">
        Go to the home page
      </Link>
    </TaskPage>
  );
}
