import { NavLink, Outlet } from "react-router";

import { useApp } from "../app/useApp";
import { APP_SETTINGS, appPath } from "../shell/places";
import "./settings.css";

export function SettingsLayout() {
  const app = useApp();
  return (
    <div className="settings">
      <nav className="nav-group" aria-label="Settings">
        {APP_SETTINGS.map(({ path, label }) => (
          <NavLink key={path} className="nav-link" to={appPath(app, path)} end={path === "/settings"}>
            {label}
          </NavLink>
        ))}
      </nav>
      <div className="page">
        <Outlet />
      </div>
    </div>
  );
}
