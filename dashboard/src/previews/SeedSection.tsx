import { api, ofApp } from "../api/client";
import { useUser } from "../api/session";
import type { Seed } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Advice, Banner } from "../ui/Banner";
import { Section } from "../ui/Page";
import { Facts } from "../ui/Table";
import { Time } from "../ui/Time";
import { whyNotUsePreviews } from "./permissions";

export function SeedSection({ seed }: { seed: Seed }) {
  const app = useApp();

  return (
    <Section
      title="Seed"
      description="New previews start with this copy of the app's data. Flynn refreshes the seed each night."
      badge={seed.is_refreshing && <Badge tone="busy">Refreshing</Badge>}
      actions={
        <Action
          label="Refresh seed"
          disabledReason={whyNotUsePreviews(useUser(), app)}
          title="Refresh the seed"
          description="Flynn copies the app's databases again. Existing previews keep their data."
          submitLabel="Refresh"
          command={() => flynnApp(app, "preview", "seed")}
          run={() => api.POST("/apps/{app}/preview-seed", ofApp(app))}
          success="Refreshing the seed."
        />
      }
    >
      <Facts facts={{ Copied: <Time value={seed.copied_at} fallback="Not yet" /> }} />
      {seed.error && (
        <Banner tone="warning" title="The seed was not refreshed">
          <Advice text={seed.error} keepsCase />
        </Banner>
      )}
    </Section>
  );
}
