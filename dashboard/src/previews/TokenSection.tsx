import { api, ofApp } from "../api/client";
import { whyNot } from "../api/permissions";
import { useApp } from "../app/useApp";
import { AppAddress } from "../apps/AppAddress";
import { flynnApp, option } from "../text/command";
import { Action } from "../ui/Action";
import { Field } from "../ui/Form";
import { Section } from "../ui/Page";

/** `url` is the repository that gets the commit statuses. It is empty without a token. */
export function TokenSection({ url }: { url: string }) {
  const app = useApp();

  function save(token: string, url: string) {
    return api.PUT("/apps/{app}/preview-token", { ...ofApp(app), body: { token, url } });
  }

  return (
    <Section
      title="Commit statuses"
      description="With a token of the git provider, each pull request shows the state and the link of its preview."
      actions={
        <>
          <Action
            label={url ? "Replace token" : "Set token"}
            disabledReason={whyNot(app, "deploy")}
            title="Set the provider's token"
            description="The token needs to write commit statuses at GitHub, the scope api at GitLab, and write:repository at Gitea and Forgejo."
            submitLabel="Save"
            command={(value) => flynnApp(app, "preview", "token", option("--url", value("url").trim()))}
            run={(value) => save(value("token"), value("url").trim())}
            success="Saved the token."
          >
            <Field name="token" label="Token" type="password" autoComplete="new-password" autoFocus />
            <Field
              name="url"
              label="Web address of the repository"
              isRequired={false}
              defaultValue={url}
              hint="Give this address if it has another host or port than the git address."
            />
          </Action>
          {url && (
            <Action
              label="Remove token"
              disabledReason={whyNot(app, "deploy")}
              title="Remove the provider's token"
              description="Pull requests no longer get commit statuses. The previews keep running."
              submitLabel="Remove"
              isDestructive
              // The client has no command for this.
              command={() => ""}
              run={() => save("", "")}
              success="Removed the token."
            />
          )}
        </>
      }
    >
      <p className="muted">{url ? <AppAddress url={url} /> : "No token is set."}</p>
    </Section>
  );
}
