import { GitPullRequest } from "lucide-react";

import { ofApp, POLL, useApi } from "../api/client";
import type { Previews } from "../api/types";
import { useApp } from "../app/useApp";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { CreatePreview } from "./actions";
import { PreviewsOff } from "./PreviewsOff";
import { PreviewTable, STATES } from "./PreviewTable";
import { SeedSection } from "./SeedSection";
import { SettingsSection } from "./SettingsSection";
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
            description="A preview is a temporary app or project that runs a pull request or a branch."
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
