import { ofApp, POLL, useApi } from "../../api/client";
import { useApp } from "../../app/useApp";
import { listItems } from "./items";

/** Loads the app's databases and volumes with their copies, as one query for `<Loaded>`. */
export function useItems() {
  const app = useApp();
  const attachments = useApi("get", "/apps/{app}/attachments", ofApp(app));
  const volumes = useApi("get", "/apps/{app}/volumes", ofApp(app));
  const copies = useApi("get", "/apps/{app}/backup-copies", ofApp(app), POLL);
  const backups = useApi("get", "/apps/{app}/backups", ofApp(app), POLL);
  const queries = [attachments, volumes, copies, backups];

  // With only some of the answers, a page would report a present item as missing or deleted.
  const data =
    attachments.data && volumes.data && copies.data && backups.data
      ? listItems({ attachments: attachments.data, volumes: volumes.data, copies: copies.data, backups: backups.data })
      : undefined;

  return {
    data,
    error: queries.find(({ error }) => error)?.error,
    refetch: () => Promise.all(queries.map((query) => query.refetch())),
  };
}
