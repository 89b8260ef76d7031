import { api, useApi } from "../api/client";
import type { Schemas } from "../api/types";
import { flynn } from "../text/command";
import { splitList } from "../text/format";
import { Action } from "../ui/Action";
import { Field, type FormValues } from "../ui/Form";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Facts } from "../ui/Table";

export function DeliverySettings() {
  const query = useApi("get", "/notification-settings");

  return (
    <Section
      title="Delivery"
      description="These settings hold for the channels of all teams."
      actions={query.data && <EditDelivery label="Edit" settings={query.data} />}
    >
      <Loaded query={query}>
        {(settings) => (
          <Facts
            facts={{
              "Mail server": settings.smtp_url || "None, so e-mail is off",
              Sender: settings.mail_from,
              "Private networks for webhooks": settings.allowed_networks.join(", ") || "None",
            }}
          />
        )}
      </Loaded>
    </Section>
  );
}

function command(value: FormValues): string {
  return flynn(
    "notification",
    "configure",
    ["--smtp-url", value("smtp_url")],
    ["--smtp-user", value("smtp_user")],
    Boolean(value("smtp_password")) && "--smtp-password-stdin",
    ["--from", value("mail_from")],
    ["--allow-networks", splitList(value("allowed_networks")).join()],
  );
}

export function EditDelivery({ label, settings }: { label: string; settings: Schemas["NotificationSettings"] }) {
  function save(value: FormValues) {
    const body = {
      smtp_url: value("smtp_url").trim(),
      smtp_user: value("smtp_user"),
      // The controller keeps the password if it gets its placeholder back.
      smtp_password: value("smtp_user") && (value("smtp_password") || settings.smtp_password),
      mail_from: value("mail_from"),
      smtp_ca_certificate: value("smtp_ca_certificate"),
      allowed_networks: splitList(value("allowed_networks")),
    };
    return api.PUT("/notification-settings", { body });
  }

  return (
    <Action
      label={label}
      title="Delivery settings"
      description="Leave the mail server empty to turn e-mail off."
      submitLabel="Save"
      command={command}
      run={save}
      success="Saved the settings."
    >
      <Field
        name="smtp_url"
        label="Mail server"
        isRequired={false}
        defaultValue={settings.smtp_url}
        hint="Use smtps://HOST, or smtp://HOST:587 for STARTTLS."
      />
      <div className="two-columns">
        <Field name="smtp_user" label="User" isRequired={false} defaultValue={settings.smtp_user} />
        <Field
          name="smtp_password"
          label="Password"
          type="password"
          autoComplete="new-password"
          isRequired={false}
          placeholder={settings.smtp_password && "Unchanged"}
        />
      </div>
      <Field
        name="mail_from"
        label="Sender"
        isRequired={false}
        defaultValue={settings.mail_from}
        placeholder="flynn@example.com"
      />
      <Field
        name="smtp_ca_certificate"
        label="CA certificate of the mail server"
        rows={2}
        isRequired={false}
        defaultValue={settings.smtp_ca_certificate}
      />
      <Field
        name="allowed_networks"
        label="Private networks for webhooks"
        isRequired={false}
        defaultValue={settings.allowed_networks.join(", ")}
        placeholder="10.1.0.0/16"
        hint="Every team's admins can send requests into these networks."
      />
    </Action>
  );
}
