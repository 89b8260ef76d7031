import { Pencil, PowerOff } from "lucide-react";

import { api, ofApp } from "../api/client";
import { whyNot } from "../api/permissions";
import type { Scaling } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Advice } from "../ui/Banner";
import { Field, type FormValues } from "../ui/Form";
import { readSleep } from "./rules";

export function SleepRow({ scaling }: { scaling: Scaling }) {
  const app = useApp();
  const { sleep } = scaling.settings;
  const ignored = sleep?.ignore.join(", ");

  function command(value: FormValues): string {
    const { after, ignore } = readSleep(value);
    const lines = [flynnApp(app, "sleep", "after", after)];
    if (ignored || ignore.length > 0) lines.push(flynnApp(app, "sleep", "ignore", ignore));
    return lines.join("\n");
  }

  return (
    <li className="row">
      <div className="grow">
        <strong>Sleep</strong>
        <div className="hint">
          {sleep ? `After ${sleep.after} without requests` : "Off"}
          {ignored && `, ignoring ${ignored}`}
        </div>
        {scaling.warnings.map((text) => (
          <div key={text} className="hint text-warning">
            <Advice text={text} />
          </div>
        ))}
      </div>
      {sleep && (
        <Action
          icon={PowerOff}
          disabledReason={whyNot(app, "operate")}
          title="Turn sleep off"
          description="The app wakes if it is asleep, and its web jobs then keep running."
          submitLabel="Turn off"
          command={() => flynnApp(app, "sleep", "off")}
          run={() => api.DELETE("/apps/{app}/sleep", ofApp(app))}
          success="Turned sleep off."
        />
      )}
      <Action
        icon={Pencil}
        disabledReason={whyNot(app, "operate")}
        title="Let the app sleep"
        description="The web jobs stop while the app has no requests, and lose their files outside of volumes. The next visitor waits until the app has started."
        submitLabel="Save"
        command={command}
        run={(value) => api.PUT("/apps/{app}/sleep", { ...ofApp(app), body: readSleep(value) })}
        success="Saved the sleep settings."
      >
        <Field
          name="after"
          label="Idle time"
          autoFocus
          defaultValue={sleep?.after ?? "15m"}
          hint="Give a time from 1s to 30d."
        />
        <Field
          name="ignore"
          label="Ignored requests"
          isRequired={false}
          defaultValue={ignored}
          placeholder="/health, UptimeRobot"
          hint="List paths or parts of user agents, with commas. These requests neither wake the app nor keep it awake."
        />
      </Action>
    </li>
  );
}
