import { GitPullRequest } from "lucide-react";
import { Link } from "react-router";

import { ofApp, POLL, useApi } from "../api/client";
import type { Previews } from "../api/types";
import { useApp } from "../app/useApp";
import { appPath } from "../shell/places";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { CreatePreview } from "./actions";
import { PreviewTable, STATES } from "./PreviewTable";
import { SeedSection } from "./SeedSection";
import { EditSettings, SettingsSection } from "./SettingsSection";
import { TokenSection } from "./TokenSection";

/** The progress of a preview causes no events of its parent. */
const ACTIVE_POLL_INTERVAL_MS = 2000;

function isChanging({ seed, previews }: Previews): boolean {
  return seed.is_refreshing || previews.some(({ state }) => STATES[state].tone === "busy");
}

export function PreviewsPage() {
  const query = useApi("get", "/apps/{app}/previews", ofApp(useApp()), {
    refetchInterval: ({ state }) =>
      state.data && isChanging(state.data) ? ACTIVE_POLL_INTERVAL_MS : POLL.refetchInterval,
  });

  return (
    <Loaded query={query}>
      {({ previews, settings, seed, status_url }) => (
        <>
          <Section
            title="Previews"
            description="A preview is a temporary app that runs a pull request or a branch."
            actions={settings && <CreatePreview />}
          >
            {!settings && <PreviewsOff />}
            {settings && previews.length === 0 && (
              <Empty icon={GitPullRequest} title="No previews yet">
                Let the repository's webhook send pull requests as well as pushes, and open a pull request.
              </Empty>
            )}
            <PreviewTable previews={previews} />
          </Section>
          {settings && (
            <>
              <SettingsSection settings={settings} />
              {settings.data !== "empty" && <SeedSection seed={seed} />}
              <TokenSection url={status_url} />
            </>
          )}
        </>
      )}
    </Loaded>
  );
}

function PreviewsOff() {
  const app = useApp();
  const query = useApi("get", "/apps/{app}/repository", ofApp(app), POLL);

  return (
    <Loaded query={query}>
      {(repository) => (
        <Empty icon={GitPullRequest} title="Previews are off" actions={repository && <EditSettings />}>
          {repository ? (
            `Each pull request for ${repository.branch} can get an address and databases of its own.`
          ) : (
            <>
              To use previews, first <Link to={appPath(app, "/settings/repository")}>connect a repository</Link>.
            </>
          )}
        </Empty>
      )}
    </Loaded>
  );
}
