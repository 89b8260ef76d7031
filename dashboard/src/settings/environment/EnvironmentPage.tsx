import { useQuery } from "@tanstack/react-query";
import { Braces, ClipboardPaste, Plus, SearchX } from "lucide-react";
import { useState } from "react";

import { whyNot } from "../../api/permissions";
import type { Variable } from "../../api/types";
import { currentReleaseQuery, redeploy } from "../../app/deploy";
import { useApp } from "../../app/useApp";
import { plural } from "../../text/format";
import { Action } from "../../ui/Action";
import { Button } from "../../ui/Button";
import { ChangeList } from "../../ui/ChangeList";
import { LeaveGuard } from "../../ui/LeaveGuard";
import { Section } from "../../ui/Page";
import { SearchBox } from "../../ui/SearchBox";
import { Empty, Loaded } from "../../ui/States";
import { useParameter } from "../../ui/useParameter";
import { VirtualList } from "../../ui/VirtualList";
import { PasteDialog, VariableDialog } from "./dialogs";
import { applyDraft, type Draft, draftCommand, type Environment, kindOfChange } from "./draft";
import { useDatabaseVariables } from "./useDatabaseVariables";
import { VariableRow } from "./VariableRow";

export function EnvironmentPage() {
  const app = useApp();
  const release = useQuery(currentReleaseQuery(app));
  const databaseVariables = useDatabaseVariables();
  const reason = whyNot(app, "deploy");
  const [search, setSearch] = useParameter("q");
  const [draft, setDraft] = useState<Draft>(new Map());
  const [edited, setEdited] = useState<Partial<Variable> | null>(null);
  const [isPasting, setPasting] = useState(false);

  // New variables come first, where the person sees them, and those of databases last.
  const env = release.data?.env ?? {};
  const deployedNames = Object.keys(env).sort(
    (a, b) => Number(databaseVariables.has(a)) - Number(databaseVariables.has(b)),
  );
  const names = [...[...draft.keys()].filter((name) => !Object.hasOwn(env, name)), ...deployedNames];
  const matches = names.filter((name) => name.toLowerCase().includes(search.trim().toLowerCase()));

  function stage(variables: { name: string; value: string | null }[]) {
    setDraft(new Map([...draft, ...variables.map(({ name, value }) => [name, value] as const)]));
  }

  /** Keeps what was edited since, for example during a deploy. */
  function forget(done: Draft) {
    setDraft((current) => new Map([...current].filter(([name, value]) => done.get(name) !== value)));
  }

  return (
    <>
      <Section
        title="Environment"
        description="Collect your changes, then deploy them as one release."
        actions={
          <>
            <Button icon={ClipboardPaste} disabledReason={reason} onPress={() => setPasting(true)}>
              Paste .env
            </Button>
            <Button icon={Plus} disabledReason={reason} onPress={() => setEdited({})}>
              Add variable
            </Button>
          </>
        }
      >
        <Loaded query={release}>
          {() =>
            names.length === 0 ? (
              <Empty icon={Braces} title="No variables">
                Variables keep settings and secrets out of your code.
              </Empty>
            ) : (
              <>
                <div className="toolbar">
                  <SearchBox label="Search variables" value={search} onChange={setSearch} />
                  <span className="hint push-right" role="status">
                    {plural(matches.length, "variable")}
                  </span>
                </div>
                <div className="flush">
                  {matches.length === 0 && <Empty icon={SearchX} title="No variable has this name" />}
                  <VirtualList label="Variables" items={matches} itemKey={(name) => name} itemHeight={45}>
                    {(name) => (
                      // A revealed value belongs to one release.
                      <VariableRow
                        key={app.release}
                        name={name}
                        isFromDatabase={databaseVariables.has(name)}
                        change={draft.has(name) ? kindOfChange(env, draft, name) : undefined}
                        draftValue={draft.get(name) ?? undefined}
                        onEdit={(value) => setEdited({ name, value })}
                        onRemove={() => stage([{ name, value: null }])}
                        onUndo={() => setDraft(new Map([...draft].filter(([other]) => other !== name)))}
                      />
                    )}
                  </VirtualList>
                </div>
              </>
            )
          }
        </Loaded>
      </Section>
      {draft.size > 0 && <DraftBar env={env} draft={draft} onDone={() => forget(draft)} />}
      {edited && <VariableDialog initial={edited} onSave={stage} onClose={() => setEdited(null)} />}
      {isPasting && <PasteDialog onSave={stage} onClose={() => setPasting(false)} />}
    </>
  );
}

function DraftBar({ env, draft, onDone }: { env: Environment; draft: Draft; onDone: () => void }) {
  const app = useApp();
  const databaseVariables = useDatabaseVariables();
  const [isDeploying, setDeploying] = useState(false);
  const changes = [...draft.keys()].map((name) => ({ kind: kindOfChange(env, draft, name), text: name }));
  const summary = plural(draft.size, "change");

  async function deployDraft() {
    setDeploying(true);
    try {
      await redeploy(app, undefined, (release) => (release.env = applyDraft(release.env ?? {}, draft)));
      onDone();
    } finally {
      setDeploying(false);
    }
  }

  return (
    <div className="draft-bar">
      <strong className="grow" role="status">
        {isDeploying ? `Deploying ${summary}…` : summary}
      </strong>
      {!isDeploying && (
        <Button variant="quiet" onPress={onDone}>
          Discard
        </Button>
      )}
      <Action
        label="Review and deploy"
        variant="primary"
        disabledReason={isDeploying ? "Wait until this deploy has ended." : undefined}
        title={`Deploy ${summary}`}
        description="Flynn makes one release with these changes, and replaces the app's jobs."
        submitLabel="Deploy changes"
        command={() => draftCommand(app, draft)}
        run={deployDraft}
        success={`Deployed ${summary}.`}
      >
        <ChangeList changes={changes} />
        {changes.some(({ kind, text }) => kind === "removed" && databaseVariables.has(text)) && (
          <p className="hint">A database's variable returns with its original value while the app has that database.</p>
        )}
      </Action>
      {!isDeploying && (
        <LeaveGuard title="Discard your changes?" loss={`You lose ${summary} that you have not deployed.`} />
      )}
    </div>
  );
}
