import { ArrowUpRight } from "lucide-react";
import { Link, useParams } from "react-router";

import { api, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { Build } from "../api/types";
import { useApp } from "../app/useApp";
import { appPath } from "../shell/places";
import { flynnApp } from "../text/command";
import { capitalize, formatDuration } from "../text/format";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Advice, Banner } from "../ui/Banner";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Facts } from "../ui/Table";
import { Time } from "../ui/Time";
import { BuildLog } from "./BuildLog";
import { BUILD_TONES, describeSource, isActive } from "./builds";
import { DeployAction } from "./DeployAction";

const POLL_INTERVAL_MS = 2000;

export function BuildPage() {
  const app = useApp();
  const { build: id = "" } = useParams();
  const query = useApi(
    "get",
    "/apps/{app}/builds/{id}",
    { params: { path: { app: app.id, id } } },
    { refetchInterval: ({ state }) => (state.data && isActive(state.data) ? POLL_INTERVAL_MS : false) },
  );

  return (
    <Loaded query={query}>
      {(build) => (
        <>
          <Section
            title="Build"
            badge={
              <span role="status">
                <Badge tone={BUILD_TONES[build.state]}>{capitalize(build.state)}</Badge>
              </span>
            }
            description={isActive(build) ? "The build continues if you leave this page." : build.message}
            actions={<NextStep build={build} />}
          >
            {build.state === "failed" && (
              <Banner tone="error" title="The build has failed">
                <Advice text={build.error} />
              </Banner>
            )}
            <Facts
              facts={{
                Source: describeSource(build.source),
                Commit: build.revision && <code>{build.revision.slice(0, 7)}</code>,
                Author: build.author,
                Started: <Time value={build.created_at} />,
                Duration: build.ended_at && formatDuration(Date.parse(build.ended_at) - Date.parse(build.created_at)),
              }}
            />
          </Section>
          <BuildLog key={build.id} appId={app.id} buildId={build.id} />
        </>
      )}
    </Loaded>
  );
}

function NextStep({ build }: { build: Build }) {
  const app = useApp();

  if (isActive(build)) {
    return (
      <Action
        label="Cancel build"
        disabledReason={whyNot(app, "deploy")}
        title="Cancel the build"
        description="The work of this build is lost. The app keeps its current release."
        submitLabel="Stop building"
        isDestructive
        command={() => flynnApp(app, "deploy", "cancel")}
        run={() => api.DELETE("/apps/{app}/builds/{id}", { params: { path: { app: app.id, id: build.id } } })}
        success="Asked the build to stop."
      />
    );
  }
  if (build.state !== "succeeded") return <DeployAction label="Try again" />;

  return (
    <>
      <Link className="button" to={appPath(app)}>
        See what runs
      </Link>
      {app.url && (
        <a className="button primary" href={app.url} target="_blank" rel="noreferrer">
          Open the app <ArrowUpRight />
        </a>
      )}
    </>
  );
}
