import { Link } from "react-router";

import { POLL_ONLY, useApi } from "../api/client";
import { useApp } from "../app/useApp";
import { describeSource, isActive, useBuilds } from "../builds/builds";
import { appPath, buildPath } from "../shell/places";
import { Advice, Banner } from "../ui/Banner";
import { CrashOutput } from "./CrashOutput";

/** Says what is wrong with the app or in progress, and where to look next. */
export function Attention() {
  const app = useApp();
  const build = useBuilds().data?.find(isActive);
  const isCrashing = app.health === "crashing";

  // The summary knows of crashes sooner than the list of problems does.
  const problems = useApi("get", "/problems", undefined, POLL_ONLY).data?.filter(
    (problem) => problem.app === app.name && problem.topic !== "app-crashing",
  );

  return (
    <>
      {(isCrashing || app.problem) && (
        <Banner
          tone={isCrashing ? "error" : "warning"}
          title={isCrashing ? `${app.name} is crashing` : "A job needs attention"}
          actions={
            <>
              <Link className="button" to={appPath(app, "/logs")}>
                Read the log
              </Link>
              <Link className="button" to={appPath(app, "/releases")}>
                See what changed
              </Link>
            </>
          }
        >
          {app.problem}
          {isCrashing && <CrashOutput />}
        </Banner>
      )}
      {problems?.map(({ topic, subject, title, detail }) => (
        <Banner key={`${topic}/${subject}`} tone="warning" title={title}>
          <Advice text={detail} />
        </Banner>
      ))}
      {build && (
        <Banner
          tone="busy"
          title="A build is in progress"
          actions={
            <Link className="button" to={buildPath(app, build.id)}>
              Follow the build
            </Link>
          }
        >
          {build.message || describeSource(build.source)}
        </Banner>
      )}
    </>
  );
}
