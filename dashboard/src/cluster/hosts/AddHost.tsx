import { Plus } from "lucide-react";
import { useState } from "react";

import { api, bodyOf, useApi } from "../../api/client";
import type { Schemas } from "../../api/types";
import { plural } from "../../text/format";
import { Action } from "../../ui/Action";
import { Status } from "../../ui/Badge";
import { CopyBlock } from "../../ui/CopyBlock";

const JOIN_POLL_INTERVAL_MS = 2000;

export function AddHost() {
  return (
    <Action
      label="Add host"
      icon={Plus}
      title="Add a host"
      description="You get a command that installs this cluster’s version on a new server and makes that server a host. The server must be able to reach the other hosts at their own addresses."
      submitLabel="Show join command"
      command={() => ""}
      run={() => bodyOf(api.POST("/cluster/join-command"))}
      success="Made a join command. Choose “Add host” again to get one."
      showResult={(join) => <JoinCommand {...join} />}
    />
  );
}

function JoinCommand({ command, files }: Schemas["JoinCommand"]) {
  const hosts = useApi("get", "/hosts", undefined, { refetchInterval: JOIN_POLL_INTERVAL_MS }).data?.map(
    ({ id }) => id,
  );
  const [earlier, setEarlier] = useState(hosts);
  if (hosts && !earlier) setEarlier(hosts);
  const joined = hosts?.filter((id) => earlier && !earlier.includes(id)) ?? [];

  return (
    <>
      {files.length > 0 ? (
        <p>Copy {files.join(" and ")} to the new server, and run this command there:</p>
      ) : (
        <p>Run this command on the new server:</p>
      )}
      <CopyBlock label="Join command" text={command} />
      <p className="hint">
        Keep the command secret: for 24 hours, it lets a server join the cluster. As root, you can leave out sudo.
      </p>
      <div role="status">
        {joined.length > 0 ? (
          <Status tone="success">{plural(joined.length, "new host")} joined</Status>
        ) : (
          <Status tone="busy">Waiting for a new host</Status>
        )}
        <span className="hint block">{joined.join(", ") || "You can close this dialog meanwhile."}</span>
      </div>
    </>
  );
}
