import { useMutation } from "@tanstack/react-query";
import { Laptop } from "lucide-react";
import { useState } from "react";
import { Link, useNavigate } from "react-router";

import { api, bodyOf, ofApp, useApi } from "../api/client";
import { whyNotInTeam } from "../api/permissions";
import { useUser } from "../api/session";
import { useTeams } from "../api/useTeams";
import { deployCommand, readSource, SOURCE_KINDS, SourceFields } from "../builds/SourceFields";
import { ENGINES } from "../settings/databases";
import { downloadEngine } from "../settings/engineDownload";
import type { Environment } from "../settings/environment/draft";
import { appPath, buildPath } from "../shell/places";
import { flynn, flynnApp, option } from "../text/command";
import { Check, Radios, SelectField } from "../ui/Choice";
import { Field, Form, type FormValues } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { PageHeading } from "../ui/Page";
import { Loaded, NotAllowed } from "../ui/States";
import { useParameter } from "../ui/useParameter";
import { checkDatabaseVariables, ensureDatabase, parseVariables, replaceVariables } from "./firstSettings";
import { NameField } from "./NameField";

const KINDS = [...SOURCE_KINDS, { value: "push", label: "My computer", icon: Laptop }] as const;

export function NewAppPage() {
  const reason = whyNotInTeam(useUser(), "developer");
  const teams = useTeams("developer");

  return (
    <div className="page narrow">
      <PageHeading
        title="New app"
        description="Choose where the code comes from. Flynn builds it and gives it an address."
      />
      <div className="card">
        {reason ? (
          <NotAllowed>{reason}</NotAllowed>
        ) : (
          <Loaded query={teams}>{(names) => <NewAppForm teams={names} />}</Loaded>
        )}
      </div>
    </div>
  );
}

function NewAppForm({ teams }: { teams: string[] }) {
  const navigate = useNavigate();
  const [chosenKind, setKind] = useParameter("source");
  const kind = KINDS.find(({ value }) => value === chosenKind)?.value ?? "git";
  const [isPrivate, setPrivate] = useState(false);
  const connectsFirst = kind === "git" && isPrivate;

  // If a later step fails, the next attempt continues with the same app.
  const [created, setCreated] = useState<{ id: string; name: string }>();
  const [savedVariables, setSavedVariables] = useState<Environment>({});
  const [progress, setProgress] = useState("");

  /** Returns the address of the page to show next. */
  async function createAndDeploy(value: FormValues): Promise<string> {
    // A mistake in the variables is reported before anything exists.
    setProgress("Creating the app…");
    const variables = await parseVariables(value("variables"));
    checkDatabaseVariables(variables, chosenProviders(value));
    const app = created ?? (await createApp(value("name"), value("team")));
    setCreated(app);

    for (const provider of chosenProviders(value)) {
      await downloadEngine(app, provider, setProgress);
      setProgress(`Adding ${ENGINES[provider]?.label ?? provider}. A new server takes a moment to start…`);
      await ensureDatabase(app, provider);
    }

    setProgress("Saving the settings…");
    await replaceVariables(app, savedVariables, variables);
    setSavedVariables(variables);
    if (kind === "push") return appPath(app);

    const source = readSource(kind, value);
    if (connectsFirst) {
      await api.PUT("/apps/{app}/repository", { ...ofApp(app), body: { url: source.location, branch: source.branch } });
      return appPath(app, "/settings/repository");
    }
    const build = await bodyOf(api.POST("/apps/{app}/builds", { ...ofApp(app), body: source }));
    return buildPath(app, build.id);
  }

  function command(value: FormValues): string {
    const app = { name: value("name") || "NAME" };
    const source = readSource(kind, value);
    const lines = [flynn("create", option("--team", value("team")), app.name)];
    for (const provider of chosenProviders(value)) lines.push(flynnApp(app, "resource", "add", provider));
    if (value("variables").trim()) lines.push(flynnApp(app, "env", "set", "--file", ".env"));
    lines.push(
      connectsFirst
        ? flynnApp(app, "repository", "connect", source.location, "--branch", source.branch)
        : deployCommand(app, source),
    );
    return lines.join("\n");
  }

  const create = useMutation({ mutationKey: ["action"], mutationFn: createAndDeploy });

  return (
    <Form
      mutation={create}
      submitLabel={kind === "push" || connectsFirst ? "Create app" : "Create and deploy"}
      command={command}
      onSubmit={(value) => create.mutate(value, { onSuccess: (path) => void navigate(path) })}
    >
      <Radios label="Source" look="tiles" options={KINDS} value={kind} onChange={setKind} />
      <SourceFields key={kind} kind={kind} needsBranch={connectsFirst} />
      {kind === "git" && (
        <Check
          label="The repository is private"
          hint="Use its SSH address. You get a deploy key to add before the first build."
          checked={isPrivate}
          onChange={() => setPrivate(!isPrivate)}
        />
      )}
      <hr />
      <div className="field-row">
        <NameField
          hint="The name becomes part of the app's address."
          placeholder="my-app"
          isReadOnly={Boolean(created)}
        />
        {teams.length > 1 && <SelectField name="team" label="Team" options={teams} disabled={Boolean(created)} />}
      </div>
      <DatabaseChoices />
      <Field
        name="variables"
        label="Variables"
        rows={3}
        isRequired={false}
        placeholder="LOG_LEVEL=info"
        hint="Write one NAME=value on each line, or paste a .env file. The first build already gets these variables."
      />
      {create.isPending && (
        <p className="hint" role="status">
          {progress}
        </p>
      )}
      {created && create.isError && (
        <Notice tone="warning">
          The app <Link to={appPath(created)}>{created.name}</Link> exists now, but has no code yet. Remove the cause
          and try again.
        </Notice>
      )}
    </Form>
  );
}

async function createApp(name: string, team: string) {
  const { id = "" } = await bodyOf(api.POST("/apps", { params: { query: { team } }, body: { name } }));
  return { id, name };
}

function chosenProviders(value: FormValues): string[] {
  return value("providers").split(",").filter(Boolean);
}

function DatabaseChoices() {
  const available = useApi("get", "/providers").data?.map(({ name }) => name ?? "") ?? ["postgres"];
  // The first database gets DATABASE_URL, so PostgreSQL must come first. An operator's own providers come last.
  const providers = [...new Set([...Object.keys(ENGINES), ...available])].filter((name) => available.includes(name));
  if (providers.length === 0) return null;

  return (
    <fieldset className="two-columns">
      <legend>Databases</legend>
      {providers.map((provider) => {
        const engine = ENGINES[provider];
        return (
          <Check
            key={provider}
            name="providers"
            value={provider}
            label={engine?.label ?? provider}
            hint={engine && `Sets ${engine.variable}`}
          />
        );
      })}
    </fieldset>
  );
}
