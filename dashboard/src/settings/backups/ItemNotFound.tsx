import { SearchX } from "lucide-react";
import { Link } from "react-router";

import { useApp } from "../../app/useApp";
import { appPath } from "../../shell/places";
import { Empty } from "../../ui/States";

export function ItemNotFound({ title, children }: { title: string; children: string }) {
  const app = useApp();

  return (
    <Empty
      icon={SearchX}
      title={title}
      actions={
        <Link className="button" to={appPath(app, "/settings/backups")}>
          Show all databases and volumes
        </Link>
      }
    >
      {children}
    </Empty>
  );
}
