import { useMutation } from "@tanstack/react-query";
import { Eye, EyeOff, Pencil, Trash2, Undo2 } from "lucide-react";

import { api, bodyOf } from "../../api/client";
import { whyNot } from "../../api/permissions";
import { useApp } from "../../app/useApp";
import { Badge } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { type Change, ChangeBadge } from "../../ui/ChangeList";
import { toast } from "../../ui/toast";

interface Props {
  name: string;
  isFromDatabase: boolean;
  change: Change["kind"] | undefined;
  draftValue: string | undefined;
  onEdit: (knownValue: string | undefined) => void;
  onRemove: () => void;
  onUndo: () => void;
}

export function VariableRow({ name, isFromDatabase, change, draftValue, onEdit, onRemove, onUndo }: Props) {
  const app = useApp();
  const reason = whyNot(app, "deploy");

  // A query would be repeated, and each repetition would be an entry of the audit log.
  const reveal = useMutation({
    mutationFn: () => bodyOf(api.GET("/apps/{app}/env/{name}", { params: { path: { app: app.id, name } } })),
    onError: (error) => toast(error.message, "error"),
  });
  const value = draftValue ?? reveal.data?.value;

  return (
    <div className="variable">
      <div className="inline wrap">
        <code>{name}</code>
        {change ? <ChangeBadge kind={change} /> : isFromDatabase && <Badge>Database</Badge>}
      </div>
      <div className="variable-value" aria-live="polite">
        {value === undefined && (
          <span className="muted" role="img" aria-label="Hidden value">
            ••••••••
          </span>
        )}
        {value === "" ? <span className="muted">Empty</span> : <code translate="no">{value}</code>}
      </div>
      <div className="variable-actions">
        {draftValue === undefined && (
          <Button
            variant="quiet"
            icon={reveal.data ? EyeOff : Eye}
            aria-label={`${reveal.data ? "Hide" : "Reveal"} ${name}`}
            disabledReason={whyNot(app, "reveal")}
            isPending={reveal.isPending}
            onPress={() => (reveal.data ? reveal.reset() : reveal.mutate())}
          />
        )}
        <Button
          variant="quiet"
          icon={Pencil}
          aria-label={`Edit ${name}`}
          disabledReason={reason}
          onPress={() => onEdit(value)}
        />
        <Button
          variant="quiet"
          icon={change ? Undo2 : Trash2}
          aria-label={`${change ? "Undo the change of" : "Remove"} ${name}`}
          disabledReason={reason}
          onPress={change ? onUndo : onRemove}
        />
      </div>
    </div>
  );
}
