import { api, POLL, useApi } from "../api/client";
import type { Schemas } from "../api/types";
import { flynn } from "../text/command";
import { capitalize, formatBytes } from "../text/format";
import { Action } from "../ui/Action";
import { Status } from "../ui/Badge";
import { Banner } from "../ui/Banner";
import { Field, type FormValues } from "../ui/Form";
import { Section } from "../ui/Page";
import { Loaded } from "../ui/States";
import { Detailed, Facts, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { SetDestination } from "./setup/BackupDestination";

const TONES = {
  waiting: "busy",
  writing: "busy",
  proving: "busy",
  good: "success",
  unproven: "warning",
  skipped: "warning",
  failed: "error",
} as const;
const PERIODS = ["daily", "weekly", "monthly"] as const;

export function ClusterBackupsPage() {
  const query = useApi("get", "/backups", undefined, POLL);

  return (
    <Section
      title="Backups"
      description="A backup is good once the cluster has restored its copy of the platform. Each app’s settings list the copies of its data."
      actions={
        query.data && (
          <>
            <SetDestination settings={query.data.settings} />
            <ChangeSchedule settings={query.data.settings} />
            <BackUpNow />
          </>
        )
      }
    >
      <Loaded query={query}>{(overview) => <Overview {...overview} />}</Loaded>
    </Section>
  );
}

function Overview({ settings, backups, next_at }: Schemas["BackupOverview"]) {
  return (
    <>
      {!settings.destination && (
        <Banner tone="warning" title="Backups stay on the hosts">
          They protect against mistakes, but not against losing the servers. Choose “Set destination” to send them to a
          bucket.
        </Banner>
      )}
      <Facts
        facts={{
          "Last good backup": <Time value={backups.find(({ state }) => state === "good")?.created_at} />,
          "Next backup": <Time value={next_at} />,
          Destination: settings.destination?.url ?? "The hosts",
        }}
      />
      <Table
        label="Backups"
        rows={backups}
        rowKey={({ id }) => id}
        empty={null}
        columns={{
          Started: ({ id, created_at }) => (
            <Detailed detail={id}>
              <Time value={created_at} />
            </Detailed>
          ),
          State: ({ state, error }) => (
            <Detailed detail={error}>
              <Status tone={TONES[state]}>{capitalize(state)}</Status>
            </Detailed>
          ),
          Size: ({ size_bytes: bytes }) => (bytes ? formatBytes(bytes) : "–"),
          "Left out": ({ left_out }) =>
            left_out.length === 0 ? (
              "–"
            ) : (
              <details>
                <summary>Show {left_out.length}</summary>
                <ul className="list">
                  {left_out.map((text) => (
                    <li key={text}>{capitalize(text)}</li>
                  ))}
                </ul>
              </details>
            ),
        }}
      />
    </>
  );
}

function BackUpNow() {
  return (
    <Action
      label="Back up now"
      title="Back up the cluster"
      description="The cluster makes a backup and proves it. Apps keep running."
      submitLabel="Start backup"
      command={() => flynn("backup", "run")}
      run={() => api.POST("/backups")}
      success="The backup has started."
    />
  );
}

function ChangeSchedule({ settings }: { settings: Schemas["BackupSettings"] }) {
  function save(value: FormValues) {
    const body = { ...settings, schedule: value("schedule"), time_zone: value("time-zone") };
    for (const period of PERIODS) body[`keep_${period}`] = Number(value(period));
    return api.PUT("/backup-settings", { body });
  }

  return (
    <Action
      label="Change schedule"
      title="Change the schedule of backups"
      description="The destination deletes the backups beyond these numbers, but never the last good one."
      submitLabel="Save schedule"
      command={(value) =>
        flynn(
          "backup",
          "configure",
          ["schedule", "time-zone", ...PERIODS].flatMap((name) => [`--${name}`, value(name)]),
        )
      }
      run={save}
      success="Saved the schedule."
    >
      <Field
        name="schedule"
        label="Schedule"
        hint="Five fields as in a crontab, or off."
        defaultValue={settings.schedule}
      />
      <Field name="time-zone" label="Time zone" defaultValue={settings.time_zone} />
      {PERIODS.map((period) => (
        <Field
          key={period}
          name={period}
          label={`${capitalize(period)} backups to keep`}
          inputMode="numeric"
          pattern="[0-9]+"
          defaultValue={String(settings[`keep_${period}`])}
        />
      ))}
    </Action>
  );
}
