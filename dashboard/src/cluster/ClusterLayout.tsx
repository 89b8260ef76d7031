import { NavLink, Outlet, useLocation } from "react-router";

import { useUser } from "../api/session";
import { CLUSTER_TABS } from "../shell/places";
import { Badge } from "../ui/Badge";
import { PageHeading } from "../ui/Page";
import { NotAllowed } from "../ui/States";
import { useReport } from "./queries";
import "./cluster.css";

/** Lets only cluster administrators see the pages below it. */
export function RequireAdministrator() {
  if (useUser().is_admin) return <Outlet />;

  return (
    <>
      <PageHeading title="Cluster" />
      <div className="card">
        <NotAllowed>Only cluster administrators can see hosts, backups and updates.</NotAllowed>
      </div>
    </>
  );
}

/** The heading and the tabs around the pages of the cluster. */
export function ClusterLayout() {
  const report = useReport().data;
  const { pathname } = useLocation();
  const tab = CLUSTER_TABS.find(({ path }) => path === pathname);

  return (
    <>
      <div className="stack">
        <PageHeading
          title="Cluster"
          windowTitle={tab && `${tab.label} · Cluster`}
          badge={
            report && (
              <Badge tone={report.healthy ? "success" : "error"}>{report.healthy ? "Healthy" : "Unhealthy"}</Badge>
            )
          }
        />
        <nav className="tabs" aria-label="Cluster">
          {CLUSTER_TABS.map(({ path, label }) => (
            <NavLink key={path} to={path} end>
              {label}
            </NavLink>
          ))}
        </nav>
      </div>
      <Outlet />
    </>
  );
}
