import { useState } from "react";
import { Link } from "react-router";

import { POLL_ONLY, useApi } from "../api/client";
import { appPath } from "../shell/places";
import { plural } from "../text/format";
import { Advice, Banner } from "../ui/Banner";
import { Button } from "../ui/Button";

const SHOWN_AT_FIRST = 2;

/** The open problems that notifications report. */
export function Problems() {
  // Every new cluster lacks a backup. The page Cluster says so, but a warning should not be the first thing to see.
  const problems =
    useApi("get", "/problems", undefined, POLL_ONLY).data?.filter(({ topic, app }) => topic !== "no-backup" || app) ??
    [];
  const [limit, setLimit] = useState(SHOWN_AT_FIRST);
  if (problems.length === 0) return null;

  return (
    <div className="stack tight">
      {problems.slice(0, limit).map(({ topic, subject, app, title, detail }) => (
        <Banner
          key={`${topic}/${subject}`}
          tone="warning"
          title={title}
          actions={
            <Link className="button" to={app ? appPath({ name: app }) : "/cluster"}>
              {app ? "View app" : "View cluster"}
            </Link>
          }
        >
          <Advice text={detail} />
        </Banner>
      ))}
      {problems.length > limit && (
        <Button variant="quiet" onPress={() => setLimit(Infinity)}>
          Show {plural(problems.length - limit, "more problem")}
        </Button>
      )}
    </div>
  );
}
