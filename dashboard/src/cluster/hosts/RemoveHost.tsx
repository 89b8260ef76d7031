import { useQuery } from "@tanstack/react-query";
import { useState } from "react";

import { api, bodyOf } from "../../api/client";
import type { Schemas } from "../../api/types";
import { shellLine } from "../../text/command";
import { capitalize, plural } from "../../text/format";
import { Advice } from "../../ui/Banner";
import { Button } from "../../ui/Button";
import { Check } from "../../ui/Choice";
import { Dialog } from "../../ui/Dialog";
import { Field, Form } from "../../ui/Form";
import { Notice } from "../../ui/Notice";
import { Loaded } from "../../ui/States";
import { toast } from "../../ui/toast";
import { useAction } from "../../ui/useAction";
import { ofHost } from "./actions";
import { MIN_HOSTS } from "./ScaleOut";

interface DialogProps {
  id: string;
  onClose: () => void;
}

export function RemoveHost({ id }: { id: string }) {
  const [isOpen, setOpen] = useState(false);

  return (
    <>
      <Button variant="danger" aria-haspopup="dialog" onPress={() => setOpen(true)}>
        Remove
      </Button>
      {isOpen && <RemovalDialog id={id} onClose={() => setOpen(false)} />}
    </>
  );
}

function RemovalDialog({ id, onClose }: DialogProps) {
  // The person accepts the losses that they have read, so the list must not change by itself.
  const query = useQuery({
    queryKey: ["removal-preview", id],
    queryFn: () => bodyOf(api.GET("/hosts/{host}/removal", ofHost(id))),
    staleTime: Infinity,
    gcTime: 0,
  });
  const canRemove = query.data?.obstacle === "";

  return (
    <Dialog
      title={`Remove ${id}`}
      description="The host leaves the cluster for good. Its disk keeps its volumes."
      onClose={onClose}
    >
      <Loaded query={query}>
        {(preview) =>
          canRemove ? (
            <RemovalForm id={id} preview={preview} onClose={onClose} onFailure={() => void query.refetch()} />
          ) : (
            <Notice tone="warning">
              <Advice text={preview.obstacle} />
            </Notice>
          )
        }
      </Loaded>
      {!canRemove && (
        <div className="actions">
          <Button onPress={onClose}>Close</Button>
        </div>
      )}
    </Dialog>
  );
}

function RemovalForm(props: DialogProps & { preview: Schemas["RemovalPreview"]; onFailure: () => void }) {
  const { id, preview, onClose, onFailure } = props;
  const { losses, remaining_hosts: remaining } = preview;
  const force = !preview.is_running;

  async function remove() {
    try {
      await api.POST("/hosts/{host}/removal", { ...ofHost(id), body: { force, accepted_losses: losses } });
    } catch (error) {
      onFailure();
      throw error;
    }
  }

  const mutation = useAction(`Remove ${id}`, remove, (_, isOpen) => {
    toast("The removal has started.");
    if (isOpen) onClose();
  });

  return (
    <Form
      mutation={mutation}
      submitLabel="Remove host"
      variant="danger"
      command={() => shellLine("flynn-host", "remove", force && "--force", id)}
      onSubmit={mutation.mutate}
      onCancel={onClose}
    >
      {losses.length > 0 ? (
        <>
          <p>
            <strong>Only this host has the following data.</strong> Jobs that used a volume start with an empty one.
          </p>
          <ul className="list" aria-label="Data that is lost">
            {losses.map((loss) => (
              <li key={loss}>{capitalize(loss)}</li>
            ))}
          </ul>
        </>
      ) : (
        <p>No data is lost, because other hosts have all of it.</p>
      )}
      {preview.has_newest_backups && (
        <Notice tone="warning">This host has the newest backup of some data. Make a new backup afterwards.</Notice>
      )}
      {remaining < MIN_HOSTS && (
        <Notice tone="warning">With {plural(remaining, "host")} left, the cluster survives no failure.</Notice>
      )}
      {force && (
        <Check
          name="force"
          required
          label="Remove the host although it is down"
          hint="If you can, start the host and drain it instead."
        />
      )}
      {losses.length > 0 && (
        <Field
          // A changed list needs a new confirmation.
          key={losses.join()}
          name="confirmation"
          label={`Type ${id} to confirm`}
          validate={(typed) => (typed === id ? null : `Type ${id} exactly.`)}
        />
      )}
    </Form>
  );
}
