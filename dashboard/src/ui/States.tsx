// The states that every view has besides its content: loading, empty, failed and not allowed.

import { CloudAlert, Lock, type LucideIcon, SearchX } from "lucide-react";
import type { ReactNode } from "react";

import { hasStatus } from "../api/error";
import { Button } from "./Button";

interface EmptyProps {
  icon: LucideIcon;
  title: string;
  actions?: ReactNode;
  children?: ReactNode;
}

export function Empty({ icon: Icon, title, actions, children }: EmptyProps) {
  return (
    <div className="empty">
      <span className="icon-tile">
        <Icon />
      </span>
      <strong>{title}</strong>
      {children && <p>{children}</p>}
      {actions && <div className="actions">{actions}</div>}
    </div>
  );
}

export function NotAllowed({ children }: { children: ReactNode }) {
  return (
    <Empty icon={Lock} title="Not allowed">
      {children}
    </Empty>
  );
}

export function Skeleton() {
  return (
    <div className="skeleton" role="progressbar" aria-label="Loading">
      <div />
      <div />
      <div />
    </div>
  );
}

interface LoadedProps<Data> {
  query: { data: Data | undefined; error?: { message: string } | null; refetch: () => unknown };
  children: (data: Data) => ReactNode;
}

/** Shows a query's data once it is there. A failed refresh keeps the data, unless the person has lost access. */
export function Loaded<Data>({ query: { data, error, refetch }, children }: LoadedProps<Data>) {
  if (hasStatus(error, 403)) return <NotAllowed>{error?.message}</NotAllowed>;
  if (hasStatus(error, 404))
    return (
      <Empty icon={SearchX} title="Not found">
        {error?.message}
      </Empty>
    );
  if (data !== undefined) return children(data);
  if (!error) return <Skeleton />;

  return (
    <div role="alert">
      <Empty
        icon={CloudAlert}
        title="Cannot load this"
        actions={<Button onPress={() => void refetch()}>Try again</Button>}
      >
        {error.message}
      </Empty>
    </div>
  );
}

export function LoadMore({
  query,
}: {
  query: { hasNextPage: boolean; isFetchingNextPage: boolean; fetchNextPage: () => unknown };
}) {
  return (
    query.hasNextPage && (
      <Button variant="quiet" isPending={query.isFetchingNextPage} onPress={() => void query.fetchNextPage()}>
        Show older entries
      </Button>
    )
  );
}
