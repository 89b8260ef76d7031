import { History } from "lucide-react";

import { api, bodyOf } from "../../api/client";
import { whyNot } from "../../api/permissions";
import type { SavedVolume } from "../../api/types";
import { useApp } from "../../app/useApp";
import { flynnApp } from "../../text/command";
import { Action } from "../../ui/Action";

export function RestoreVolume({ volume, backup }: { volume: SavedVolume; backup: string }) {
  const app = useApp();

  async function restore() {
    const path = { app: app.id, backup, id: volume.id };
    const { id } = await bodyOf(api.POST("/apps/{app}/backups/{backup}/volumes/{id}/copy", { params: { path } }));
    await api.PUT("/apps/{app}/volumes/{id}/number/{number}", {
      params: { path: { app: app.id, id, number: String(volume.number) } },
    });
  }

  return (
    <Action
      label="Restore"
      icon={History}
      disabledReason={whyNot(app, "manage") ?? whyNot(app, "deploy")}
      title={`Restore ${volume.path} from ${backup}`}
      description="The job restarts on a new volume with these files. Its present volume is detached, and keeps its data."
      submitLabel="Restore the files"
      command={() => flynnApp(app, "volume", "restore", "--backup", backup, "--replace", volume.id)}
      run={restore}
      success={`Restored ${volume.path}.`}
    />
  );
}
