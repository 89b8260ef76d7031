import { Link } from "react-router";

import type { Project } from "../api/types";
import { appPath } from "../shell/places";

/** One app lists the previews of its whole project. */
export function PreviewsLink({ project: { name, is_preview, preview_parent } }: { project: Project }) {
  return (
    <>
      {is_preview ? `The project ${name} is one of ` : `The whole project ${name} is part of `}
      <Link to={appPath({ name: preview_parent }, "/previews")}>the previews of {preview_parent}</Link>.
    </>
  );
}
