import { ofApp, useApi } from "../../api/client";
import { useApp } from "../../app/useApp";

/** Returns the names of the variables that the app's databases add to each release. */
export function useDatabaseVariables(): Set<string> {
  const attachments = useApi("get", "/apps/{app}/attachments", ofApp(useApp()));

  const names = new Set<string>();
  for (const { resource, name: prefix, is_main } of attachments.data ?? []) {
    for (const name of Object.keys(resource.env ?? {})) {
      if (is_main) names.add(name);
      if (prefix) names.add(`${prefix}_${name}`);
    }
  }
  return names;
}
