// Gives a new app its databases and variables before its first build. Each step can be repeated after a failure.

import { api, bodyOf, ofApp } from "../api/client";
import { redeploy } from "../app/deploy";
import { ENGINES } from "../settings/databases";
import { applyDraft, type Environment } from "../settings/environment/draft";

export async function parseVariables(text: string): Promise<Environment> {
  if (!text.trim()) return {};
  const variables = await bodyOf(api.POST("/env-files", { body: { text } }));
  return Object.fromEntries(variables.map(({ name, value }) => [name, value]));
}

/** Throws if a variable, such as one from a laptop's `.env` file, would keep the app from a database that it gets. */
export function checkDatabaseVariables(variables: Environment, providers: string[]) {
  for (const provider of providers) {
    const engine = ENGINES[provider];
    if (!engine) continue;

    // MySQL sets DATABASE_URL too, unless PostgreSQL does.
    const names = provider === "mysql" ? [engine.variable, "DATABASE_URL"] : [engine.variable];
    const name = names.find((name) => Object.hasOwn(variables, name));
    if (name) {
      throw new Error(
        `Your ${name} would keep the app from its new ${engine.label} database. Remove that line, or clear the database's box.`,
      );
    }
  }
}

/** Sets the variables, and removes those that only an earlier attempt has set. */
export async function replaceVariables(app: { id: string }, earlier: Environment, variables: Environment) {
  const draft = new Map<string, string | null>();
  for (const name of Object.keys(earlier)) {
    if (!Object.hasOwn(variables, name)) draft.set(name, null);
  }
  for (const [name, value] of Object.entries(variables)) {
    if (earlier[name] !== value) draft.set(name, value);
  }

  if (draft.size > 0) await redeploy(app, undefined, (release) => (release.env = applyDraft(release.env ?? {}, draft)));
}

export async function ensureDatabase(app: { id: string }, provider: string) {
  const attachments = await bodyOf(api.GET("/apps/{app}/attachments", ofApp(app)));
  if (attachments.some(({ provider_name }) => provider_name === provider)) return;
  await api.POST("/providers/{provider}/resources", { params: { path: { provider } }, body: { apps: [app.id] } });
}
