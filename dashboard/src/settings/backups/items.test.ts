import { expect, test } from "vitest";

import type { BackupCopy, ResourceAttachment, Volume } from "../../api/types";
import { type ItemSources, lastGoodCopy, listItems } from "./items";

const NOTHING: ItemSources = { attachments: [], volumes: [], copies: [], backups: [] };

function attachment(id: string, provider: string): ResourceAttachment {
  return { resource: { id }, provider_name: provider, name: "", is_main: true };
}

function volume(id: string, number: number, state: Volume["state"] = "created"): Volume {
  const meta = { "flynn-controller.number": String(number) };
  return { id, state, meta, path: "/data", job_type: "web", host_id: "host1", type: "data" };
}

function copy(kind: BackupCopy["kind"], item: string, backup: string, state: BackupCopy["state"]): BackupCopy {
  return { kind, item, backup, state, created_at: "", description: "", error: "", left_out: [], size_bytes: 0 };
}

/** Returns a backup with a good copy of the volume of web.2. */
function backupOf(id: string): Pick<ItemSources, "copies" | "backups"> {
  const saved = { id, path: "/data", job_type: "web", number: 2, app_id: "", host_tags: "" };
  return {
    copies: [copy("volume", id, "monday", "good")],
    backups: [{ id: "monday", state: "good", created_at: "", resources: [], volumes: [saved] }],
  };
}

test("databases and volumes are listed before their first copy, but resources of other providers are not", () => {
  const attachments = [attachment("db", "postgres"), attachment("queue", "rabbitmq")];

  expect(listItems({ ...NOTHING, attachments, volumes: [volume("new", 1)] })).toMatchObject([
    { name: "postgres", copies: [] },
    { name: "/data of web.1", state: "attached", copies: [] },
  ]);
});

test("a detached volume keeps the name that it has in its newest copy", () => {
  const volumes = [volume("saved", 0), volume("unsaved", 0)];

  expect(listItems({ ...NOTHING, ...backupOf("saved"), volumes })).toMatchObject([
    { name: "/data of web.2", state: "detached" },
    { name: "/data of web", state: "detached" },
  ]);
});

test("a deleted volume is listed only while it has copies", () => {
  const volumes = [volume("saved", 0, "destroyed"), volume("unsaved", 0, "destroyed")];
  const expected = [{ id: "saved", name: "/data of web.2", state: "deleted" }];

  expect(listItems({ ...NOTHING, ...backupOf("saved"), volumes })).toMatchObject(expected);
  expect(listItems({ ...NOTHING, ...backupOf("saved") })).toMatchObject(expected);
});

test("the last good copy is neither a newer failed copy nor the copy of another database", () => {
  const copies = [
    copy("database", "other", "tuesday", "good"),
    copy("database", "db", "tuesday", "failed"),
    copy("database", "db", "monday", "good"),
  ];
  const items = listItems({ ...NOTHING, attachments: [attachment("db", "postgres")], copies });

  expect(items.map(lastGoodCopy)).toMatchObject([{ item: "db", backup: "monday" }]);
});
