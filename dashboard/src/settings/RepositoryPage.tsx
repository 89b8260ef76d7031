import { useMutation } from "@tanstack/react-query";
import { Eye, GitBranch } from "lucide-react";

import { api, bodyOf, ofApp, POLL, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { Repository } from "../api/types";
import { useApp } from "../app/useApp";
import { DeployAction } from "../builds/DeployAction";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Button } from "../ui/Button";
import { CopyBlock } from "../ui/CopyBlock";
import { Field } from "../ui/Form";
import { ErrorNotice } from "../ui/Notice";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Facts } from "../ui/Table";
import { Time } from "../ui/Time";
import { HostKeys } from "./HostKeys";

export function RepositoryPage() {
  const query = useApi("get", "/apps/{app}/repository", ofApp(useApp()), POLL);
  const repository = query.data ?? undefined;

  return (
    <>
      <Section
        title="Deploy on push"
        description="Each push to a branch builds and deploys the app."
        actions={
          <>
            <Connect repository={repository} />
            {repository && <Disconnect />}
          </>
        }
      >
        <Loaded query={query}>
          {() =>
            repository ? (
              <Facts
                facts={{
                  Repository: repository.url,
                  Branch: repository.branch,
                  "Last webhook request": (
                    <Detailed detail={repository.last_delivery}>
                      <Time value={repository.last_delivery_at} fallback="None yet" />
                    </Detailed>
                  ),
                }}
              />
            ) : (
              <Empty icon={GitBranch} title="No repository is connected">
                Flynn works with GitHub, GitLab, Gitea and Forgejo.
              </Empty>
            )
          }
        </Loaded>
      </Section>
      {repository && <Instructions repository={repository} />}
      <HostKeys />
    </>
  );
}

function Connect({ repository }: { repository: Repository | undefined }) {
  const app = useApp();

  return (
    <Action
      label={repository ? "Edit" : "Connect repository"}
      disabledReason={whyNot(app, "deploy")}
      title="Connect a repository"
      description={
        "Everybody who can push to this branch can then deploy the app." +
        (repository ? " Changing the address deletes the app's previews." : "")
      }
      submitLabel="Connect"
      command={(value) => flynnApp(app, "repository", "connect", value("url"), "--branch", value("branch"))}
      run={(value) =>
        api.PUT("/apps/{app}/repository", {
          ...ofApp(app),
          body: { url: value("url").trim(), branch: value("branch").trim(), known_hosts: value("known_hosts") },
        })
      }
      success="Connected the repository."
    >
      <Field
        name="url"
        label="Git address"
        autoFocus
        defaultValue={repository?.url}
        placeholder="git@git.example.com:team/shop.git"
        hint="Use the SSH address for a private repository."
      />
      <Field name="branch" label="Branch" defaultValue={repository?.branch ?? "main"} />
      <Field
        name="known_hosts"
        label="Keys of the git server"
        rows={2}
        isRequired={false}
        defaultValue={repository?.known_hosts}
        hint="Paste the output of ssh-keyscan. Otherwise Flynn remembers the first key that it sees."
      />
    </Action>
  );
}

function Disconnect() {
  const app = useApp();

  return (
    <Action
      label="Disconnect"
      disabledReason={whyNot(app, "deploy")}
      title="Disconnect the repository"
      description="Pushes no longer deploy the app. The deploy key and the webhook's secret are lost, and all previews are deleted with their data. The app keeps running."
      submitLabel="Disconnect"
      isDestructive
      command={() => flynnApp(app, "repository", "disconnect")}
      run={() => api.DELETE("/apps/{app}/repository", ofApp(app))}
      success="Disconnected the repository."
    />
  );
}

function Instructions({ repository }: { repository: Repository }) {
  const app = useApp();
  const { url, branch, known_hosts } = repository;
  // Only the response to a PUT has the secret, which stays the same.
  const reveal = useMutation({
    mutationFn: () => bodyOf(api.PUT("/apps/{app}/repository", { ...ofApp(app), body: { url, branch, known_hosts } })),
  });

  return (
    <>
      <Section
        title="1. Add the deploy key"
        description="In the repository's settings, add this key under Deploy keys, with read access only. A public HTTPS address needs no key."
      >
        <CopyBlock label="Deploy key" text={repository.deploy_key} />
      </Section>
      <Section
        title="2. Add the webhook"
        description="Under Webhooks, add this address and secret for push events, with the content type application/json."
      >
        <CopyBlock label="Webhook address" text={repository.webhook_url} />
        <ErrorNotice error={reveal.error} />
        {reveal.data ? (
          <CopyBlock label="Webhook secret" text={reveal.data.webhook_secret} />
        ) : (
          <div>
            <Button
              icon={Eye}
              disabledReason={whyNot(app, "deploy")}
              isPending={reveal.isPending}
              onPress={() => reveal.mutate()}
            >
              Reveal the secret
            </Button>
          </div>
        )}
      </Section>
      <Section
        title="3. Deploy"
        description={`Push to ${branch}, or build the branch as it is now.`}
        actions={<DeployAction label="Deploy now" />}
      />
    </>
  );
}
