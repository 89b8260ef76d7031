// Drains and patches. Their commands are those of `flynn-host`, which runs on a host.

import { api } from "../../api/client";
import { shellLine } from "../../text/command";
import { Action } from "../../ui/Action";
import { Check } from "../../ui/Choice";
import { Notice } from "../../ui/Notice";
import { useReport } from "../queries";

interface Props {
  id: string;
  disabledReason?: string;
}

export function ofHost(id: string) {
  return { params: { path: { host: id } } };
}

export function Drain({ id, disabledReason }: Props) {
  return (
    <Action
      label="Drain"
      disabledReason={disabledReason}
      title={`Drain ${id}`}
      description="The host hands its databases over, and its jobs and volumes move to other hosts. It takes no new jobs until you undo the drain."
      submitLabel="Drain host"
      command={() => shellLine("flynn-host", "drain", id)}
      run={() => api.POST("/hosts/{host}/drain", ofHost(id))}
      success="The drain has started."
    />
  );
}

export function UndoDrain({ id, disabledReason }: Props) {
  return (
    <Action
      label="Undo drain"
      disabledReason={disabledReason}
      title={`Undo the drain of ${id}`}
      description="The host takes new jobs again."
      submitLabel="Undo drain"
      command={() => shellLine("flynn-host", "drain", "--undo", id)}
      run={() => api.DELETE("/hosts/{host}/drain", ofHost(id))}
      success={`${id} takes jobs again.`}
    />
  );
}

/** Omit the id to patch every host. */
export function Patch({ id, disabledReason }: Partial<Props>) {
  const isOnlyHost = useReport().data?.hosts.filter(({ state }) => state !== "removed").length === 1;
  const hosts = id ? [id] : [];

  return (
    <Action
      label={id ? "Patch" : "Patch all hosts"}
      disabledReason={disabledReason}
      title={`Patch ${id ?? "all hosts"}`}
      description={
        id
          ? "The host installs the updates of its operating system, and reboots if they ask for it."
          : "One host after the other installs the updates of its operating system, and reboots if they ask for it."
      }
      submitLabel="Start patch"
      command={(value) => shellLine("flynn-host", "patch", Boolean(value("reboot")) && "--reboot", hosts)}
      run={(value) => api.POST("/cluster/patch", { body: { hosts, reboot: Boolean(value("reboot")) } })}
      success="The patch has started."
    >
      {isOnlyHost && (
        <Notice tone="warning">This is the only host, so all apps and this dashboard pause if it reboots.</Notice>
      )}
      <Check name="reboot" label="Reboot even if the updates do not ask for it" />
    </Action>
  );
}

export function CancelPatch() {
  return (
    <Action
      label="Cancel patch"
      title="Cancel the patch"
      description="The patch ends where it is. Check the list of hosts afterwards, because a host may still be drained."
      submitLabel="End the patch"
      cancelLabel="Keep patching"
      isDestructive
      command={() => shellLine("flynn-host", "patch", "--cancel")}
      run={() => api.DELETE("/cluster/patch")}
      success="Cancelled the patch."
    />
  );
}
