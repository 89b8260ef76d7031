import { Rocket } from "lucide-react";
import { useState } from "react";
import { useNavigate } from "react-router";

import { api, bodyOf, ofApp, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { Source } from "../api/types";
import { useApp } from "../app/useApp";
import { buildPath } from "../shell/places";
import { Action } from "../ui/Action";
import type { Variant } from "../ui/Button";
import { Radios } from "../ui/Choice";
import type { FormValues } from "../ui/Form";
import { Loaded } from "../ui/States";
import { useBuilds } from "./builds";
import { deployCommand, readSource, SOURCE_KINDS, SourceFields } from "./SourceFields";

function sourceOf(value: FormValues): Source {
  return readSource((value("kind") || "git") as Source["kind"], value);
}

export function DeployAction({ label, variant = "primary" }: { label: string; variant?: Variant }) {
  const app = useApp();
  const navigate = useNavigate();

  async function startBuild(value: FormValues) {
    const source = sourceOf(value);
    // An empty address means the connected repository, which is fetched with the deploy key.
    if (source.kind === "git" && source.location === value("connected")) source.location = "";
    const build = await bodyOf(api.POST("/apps/{app}/builds", { ...ofApp(app), body: source }));
    await navigate(buildPath(app, build.id));
  }

  return (
    <Action
      label={label}
      icon={Rocket}
      variant={variant}
      disabledReason={app.is_system ? "System apps get new code with flynn-host update." : whyNot(app, "deploy")}
      title={`Deploy ${app.name}`}
      description="Flynn builds the code, and replaces the app's jobs once the new ones are up."
      submitLabel="Build and deploy"
      command={(value) => deployCommand(app, sourceOf(value))}
      run={startBuild}
      success="The build has started."
    >
      <Fields />
    </Action>
  );
}

/** Suggests the connected repository, or else the source of the last build. */
function Fields() {
  const app = useApp();
  const builds = useBuilds();
  const repository = useApi("get", "/apps/{app}/repository", ofApp(app));
  const [chosenKind, setKind] = useState<Source["kind"]>();

  const connected = repository.data;
  const last = builds.data?.find(({ source }) => source.kind !== "push")?.source;
  const initial: Source | undefined = connected
    ? { kind: "git", location: connected.url, branch: connected.branch }
    : last;
  const kind = chosenKind ?? initial?.kind ?? "git";

  return (
    <Loaded<unknown> query={builds.isPending ? builds : repository}>
      {() => (
        <>
          <input type="hidden" name="kind" value={kind} />
          <input type="hidden" name="connected" value={connected?.url ?? ""} />
          <Radios label="Source" look="tiles" options={SOURCE_KINDS} value={kind} onChange={setKind} />
          <SourceFields key={kind} kind={kind} initial={initial?.kind === kind ? initial : undefined} />
        </>
      )}
    </Loaded>
  );
}
