// The step of `browser` that adds a database. It needs the cookies of a person who may deploy the app.

import type { Visit } from "./visit.ts";

/** Needs an engine that the cluster has not downloaded yet. Returns the first progress text. */
export async function addDatabase(visit: Visit, app: string, provider: string): Promise<string> {
  await visit.page.goto(`/apps/${app}/settings/databases`);
  await visit.button("Add database").click();
  await visit.dialog.getByRole("combobox", { name: "Kind" }).selectOption(provider);

  const progress = visit.dialog.getByRole("status").filter({ hasText: "engine" });
  const [text] = await Promise.all([progress.innerText(), visit.submit()]);
  return text;
}
