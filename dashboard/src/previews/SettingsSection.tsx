import { useState } from "react";

import { api, ofApp } from "../api/client";
import { whyNot } from "../api/permissions";
import type { PreviewSettings } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { plural } from "../text/format";
import { Action } from "../ui/Action";
import { Check, SelectField } from "../ui/Choice";
import { CountField, Field } from "../ui/Form";
import { Notice } from "../ui/Notice";
import { Section } from "../ui/Page";
import { Facts } from "../ui/Table";
import { whyNotConfigurePreviews } from "./permissions";
import { DATA_NAMES, DEFAULT_SETTINGS, readSettings, settingsArguments } from "./settings";

export function SettingsSection({ settings }: { settings: PreviewSettings }) {
  const app = useApp();

  return (
    <Section
      title="Preview settings"
      description="The limit and the expiry apply at once. Other changes may reach only new previews."
      actions={
        <>
          <EditSettings settings={settings} />
          <Action
            label="Turn off"
            disabledReason={whyNot(app, "deploy")}
            title="Turn previews off"
            description="All previews and the seed are deleted with their data, and cannot be undeleted."
            submitLabel="Turn off"
            isDestructive
            confirmation={app.name}
            command={() => flynnApp(app, "preview", "off")}
            run={() => api.DELETE("/apps/{app}/preview-settings", ofApp(app))}
            success="Turned previews off."
          />
        </>
      }
    >
      <Facts
        facts={{
          Limit: plural(settings.max, "preview"),
          Expiry: `${plural(settings.days, "day")} after the last commit`,
          Sleep: `After ${settings.sleep}`,
          Databases: DATA_NAMES[settings.data],
          "Masking command": settings.mask && <code>{settings.mask}</code>,
          "Data for forks": settings.data !== "empty" && (settings.data_for_forks ? "Yes" : "No"),
          "Inherited variables": settings.inherit.join(", ") || "None",
          "Scheduled jobs": settings.schedules ? "On" : "Off",
          "Further domain": settings.domain,
        }}
      />
    </Section>
  );
}

/** Without settings, this turns previews on. */
export function EditSettings({ settings }: { settings?: PreviewSettings }) {
  const app = useApp();

  return (
    <Action
      label={settings ? "Edit" : "Turn previews on"}
      disabledReason={whyNotConfigurePreviews(app)}
      title={settings ? "Edit the preview settings" : "Turn previews on"}
      description="Everybody who can push a branch to the repository can read the variables and the data of previews."
      submitLabel={settings ? "Save" : "Turn on"}
      command={(value) => flynnApp(app, "preview", "on", settingsArguments(readSettings(value)))}
      run={(value) => api.PUT("/apps/{app}/preview-settings", { ...ofApp(app), body: readSettings(value) })}
      success="Saved the preview settings."
    >
      <SettingsFields settings={settings ?? DEFAULT_SETTINGS} />
    </Action>
  );
}

function SettingsFields({ settings }: { settings: PreviewSettings }) {
  const [data, setData] = useState<string>(settings.data);

  return (
    <>
      <div className="two-columns">
        <CountField name="max" label="Maximum previews" autoFocus count={settings.max} />
        <CountField name="days" label="Days until expiry" count={settings.days} />
        <Field name="sleep" label="Idle time before sleep" defaultValue={settings.sleep} />
        <SelectField
          name="data"
          label="Databases"
          options={Object.entries(DATA_NAMES)}
          value={data}
          onChange={(event) => setData(event.target.value)}
        />
      </div>
      {data === "masked" && (
        <Field
          name="mask"
          label="Masking command"
          rows={2}
          defaultValue={settings.mask}
          placeholder="bin/mask"
          hint="The command runs on a copy of the data. It must replace whatever is personal or secret, or fail."
        />
      )}
      {data === "unmasked" && (
        <Notice tone="warning">Previews get the app's real data, including all that is personal or secret.</Notice>
      )}
      {data !== "empty" && (
        <Check
          name="data_for_forks"
          label="Give the data to the previews of forks too"
          defaultChecked={settings.data_for_forks}
        />
      )}
      <Field
        name="inherit"
        label="Inherited variables"
        isRequired={false}
        defaultValue={settings.inherit.join(", ")}
        placeholder="THEME, LOCALE"
        hint="Previews also get each variable FOR_PREVIEWS_NAME as NAME. Forks get no variables."
      />
      <Field
        name="domain"
        label="Further domain"
        isRequired={false}
        defaultValue={settings.domain}
        placeholder="preview.example.com"
        hint="The domain needs a wildcard record in DNS."
      />
      <Check name="schedules" label="Run the app's scheduled jobs in previews" defaultChecked={settings.schedules} />
    </>
  );
}
