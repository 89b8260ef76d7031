import { KeyRound } from "lucide-react";

import { api, bodyOf, POLL_SLOWLY, revealing, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { ResourceAttachment } from "../api/types";
import { useApp } from "../app/useApp";
import { Operations } from "../overview/Operations";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Badge } from "../ui/Badge";
import { Check } from "../ui/Choice";
import { CopyBlock } from "../ui/CopyBlock";
import { Section } from "../ui/Page";
import { databaseName, ENGINES, isShared, rotatePassword, whyNotChange } from "./databases";

interface Props {
  attachment: ResourceAttachment;
}

export function Rotations() {
  return <Operations kind="resource-rotation" />;
}

export function RotatePassword({ attachment, label }: Props & { label?: string }) {
  const app = useApp();
  const id = attachment.resource.id ?? "";
  const apps = isShared(attachment) ? "all apps that use the database" : "the app";
  const times = attachment.provider_name === "redis" ? "" : " twice";

  return (
    <Action
      label={label}
      icon={KeyRound}
      disabledReason={whyNotChange(app)}
      title={`Rotate the password of ${databaseName(attachment)}`}
      description={`Flynn sets a new password and restarts ${apps}${times}, so that no request fails. Programs outside the cluster need the new password, also for the read-only user.`}
      submitLabel="Rotate password"
      command={(value) => flynnApp(app, "resource", "rotate", Boolean(value("immediate")) && "--immediate", id)}
      run={(value) => rotatePassword(app.id, id, Boolean(value("immediate")))}
      success="The rotation has started."
    >
      <Check
        name="immediate"
        label="End the old password at once"
        hint="Choose this if the password has leaked. Requests fail until the restart is over."
      />
    </Action>
  );
}

export function ReadOnlyUser({ attachment }: Props) {
  const app = useApp();
  const id = attachment.resource.id ?? "";
  const variable = ENGINES[attachment.provider_name]?.variable ?? "";
  const params = { path: { app: app.id, id } };

  // The values are hidden here. Their presence shows that the user exists.
  const { data, error } = useApi("get", "/apps/{app}/resources/{id}/read-only", { params }, POLL_SLOWLY);
  const exists = Object.keys(data?.env ?? {}).length > 0;

  function revealAddress() {
    const request = exists ? api.GET : api.PUT;
    return bodyOf(request("/apps/{app}/resources/{id}/read-only", { params, headers: revealing(variable) }));
  }

  return (
    <Section
      title="Read-only user"
      badge={data && <Badge tone={exists ? "success" : "neutral"}>{exists ? "On" : "Off"}</Badge>}
      description="Let reports and other tools read this database without being able to change it."
      actions={
        data && (
          <>
            <Action
              label={exists ? "Reveal address" : "Create read-only user"}
              disabledReason={whyNot(app, "reveal") ?? (exists ? undefined : whyNotChange(app))}
              title={exists ? "Reveal the read-only address" : "Create a read-only user"}
              description="The address contains the user's password. The audit log records that you have seen it."
              submitLabel={exists ? "Reveal" : "Create user"}
              command={() => flynnApp(app, "resource", "read-only", id)}
              run={revealAddress}
              success="The read-only user is ready."
              showResult={({ env }) => (
                <>
                  <p>This address works until you rotate the database’s password or remove the user.</p>
                  <CopyBlock label="Read-only address" text={env[variable] ?? ""} />
                </>
              )}
            />
            {exists && (
              <Action
                label="Remove user"
                disabledReason={whyNotChange(app)}
                title="Remove the read-only user"
                description="Every program that uses the read-only address loses its access."
                submitLabel="Remove"
                isDestructive
                command={() => flynnApp(app, "resource", "read-only", "--remove", id)}
                run={() => api.DELETE("/apps/{app}/resources/{id}/read-only", { params })}
                success="Removed the read-only user."
              />
            )}
          </>
        )
      }
    >
      {!data && error && <p className="muted">{error.message}</p>}
    </Section>
  );
}
