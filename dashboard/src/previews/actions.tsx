import { Plus, RotateCw, Trash2 } from "lucide-react";
import { useState } from "react";

import { api, ofApp } from "../api/client";
import { useUser } from "../api/session";
import type { Preview } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { CopyBlock } from "../ui/CopyBlock";
import { Field } from "../ui/Form";
import { whyNotUsePreviews } from "./permissions";

export function CreatePreview() {
  const app = useApp();

  return (
    <Action
      label="Create preview"
      icon={Plus}
      disabledReason={whyNotUsePreviews(useUser(), app)}
      title="Create a preview of a branch"
      description="The preview follows the branch's pushes, and ends with the branch."
      submitLabel="Create"
      command={(value) => flynnApp(app, "preview", "create", value("branch").trim())}
      run={(value) => api.POST("/apps/{app}/previews", { ...ofApp(app), body: { branch: value("branch").trim() } })}
      success="Creating the preview."
    >
      <Field name="branch" label="Branch" autoFocus />
    </Action>
  );
}

export function PreviewActions({ preview }: { preview: Preview }) {
  const app = useApp();
  const reason = whyNotUsePreviews(useUser(), app);
  const { name, branch, state } = preview;
  const isPullRequest = preview.number !== null;

  return (
    <>
      {isPullRequest && (state === "needs-approval" || state === "failed") && <ApproveCommit preview={preview} />}
      {!isPullRequest && state === "failed" && (
        <Action
          icon={RotateCw}
          disabledReason={reason}
          title={`Build ${name} again`}
          description="Flynn builds and deploys the newest commit of the branch."
          submitLabel="Build"
          command={() => flynnApp(app, "preview", "create", branch)}
          run={() => api.POST("/apps/{app}/previews", { ...ofApp(app), body: { branch } })}
          success={`Building ${name}.`}
        />
      )}
      <Action
        icon={Trash2}
        disabledReason={reason}
        title={`Delete the preview ${name}`}
        description="The preview's apps, databases and volumes are lost, and cannot be undeleted."
        submitLabel="Delete"
        isDestructive
        command={() => flynnApp(app, "preview", "delete", name)}
        run={() => api.DELETE("/apps/{app}/previews/{preview}", { params: { path: { app: app.id, preview: name } } })}
        success={`Deleting ${name}.`}
      />
    </>
  );
}

/** Lets the commit of a fork run. The same request builds the failed commit of any pull request again. */
function ApproveCommit({ preview }: { preview: Preview }) {
  const app = useApp();
  const { name } = preview;
  const params = { path: { app: app.id, preview: name } };
  const isRetry = preview.state === "failed";

  // The author may push while the dialog is open. That newer commit must not take the place of the reviewed commit.
  const [commit, setCommit] = useState(preview.commit);

  return (
    <Action
      label={isRetry ? undefined : "Approve"}
      icon={isRetry ? RotateCw : undefined}
      disabledReason={whyNotUsePreviews(useUser(), app)}
      onOpen={() => setCommit(preview.commit)}
      title={isRetry ? `Build ${name} again` : `Approve a commit of ${name}`}
      description={
        preview.is_fork
          ? "This commit comes from a fork, and will run in your cluster. Read the commit first, and compare its whole id."
          : "Flynn builds and deploys this commit."
      }
      submitLabel={isRetry ? "Build" : "Approve and build"}
      command={() => flynnApp(app, "preview", "approve", name, commit)}
      run={() => api.PUT("/apps/{app}/previews/{preview}/approval", { params, body: { commit } })}
      success={`Building ${name}.`}
    >
      <CopyBlock label="Commit" text={commit} />
    </Action>
  );
}
