import { CalendarClock, Play, Plus, Trash2 } from "lucide-react";

import { api, ofApp, POLL, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import { useApp } from "../app/useApp";
import { flynnApp, shellLine } from "../text/command";
import { Action } from "../ui/Action";
import { Check, SelectField } from "../ui/Choice";
import { Field, type FormValues } from "../ui/Form";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { ScheduledRuns } from "./ScheduledRuns";

const TIME_ZONES = [...new Set(["UTC", ...Intl.supportedValuesOf("timeZone")])];

export function SchedulesPage() {
  const schedules = useApi("get", "/apps/{app}/schedules", ofApp(useApp()), POLL);

  return (
    <>
      <Section title="Scheduled jobs" description="Run a command of the app at fixed times." actions={<AddSchedule />}>
        <Loaded query={schedules}>
          {(rows) => (
            <Table
              label="Schedules"
              rows={rows}
              rowKey={(row) => row.number}
              empty={
                <Empty icon={CalendarClock} title="Nothing is scheduled">
                  Send a nightly report, or clean up once an hour.
                </Empty>
              }
              columns={{
                Command: (row) => (
                  <Detailed detail={`Schedule ${row.number}${row.from_app_json ? ", from app.json" : ""}`}>
                    <code>{shellLine(row.args)}</code>
                  </Detailed>
                ),
                Times: (row) => (
                  <Detailed detail={row.time_zone || "UTC"}>
                    <code className="nowrap">{row.expression}</code>
                  </Detailed>
                ),
                "Next run": (row) => <Time value={row.next_at} />,
              }}
              actions={(row) => <ScheduleActions number={row.number} />}
            />
          )}
        </Loaded>
      </Section>
      <ScheduledRuns />
    </>
  );
}

/** A plain command runs without a shell, which some images lack. */
function argumentsOf(value: FormValues): string[] {
  const command = value("command").trim();
  return /^[\w@%+:,./ -]*$/.test(command) ? command.split(/ +/) : ["sh", "-c", command];
}

function AddSchedule() {
  const app = useApp();

  return (
    <Action
      label="Add schedule"
      icon={Plus}
      disabledReason={whyNot(app, "run")}
      title="Add a schedule"
      description="Each run is a one-off job of the current release."
      submitLabel="Add schedule"
      command={(value) =>
        flynnApp(
          app,
          "cron",
          "add",
          "--time-zone",
          value("time_zone"),
          Boolean(value("overlap")) && "--allow-overlap",
          value("expression"),
          "--",
          argumentsOf(value),
        )
      }
      run={(value) =>
        api.POST("/apps/{app}/schedules", {
          ...ofApp(app),
          body: {
            args: argumentsOf(value),
            expression: value("expression"),
            time_zone: value("time_zone"),
            allow_overlap: Boolean(value("overlap")),
          },
        })
      }
      success="Added the schedule."
    >
      <Field name="command" label="Command" placeholder="rake report" autoFocus />
      <Field
        name="expression"
        label="Times"
        defaultValue="0 3 * * *"
        hint="Minute, hour, day, month and day of the week, as in cron. 0 3 * * * means every night at 03:00."
      />
      <SelectField name="time_zone" label="Time zone" options={TIME_ZONES} />
      <Check name="overlap" label="Start a run even if the previous run has not ended" />
    </Action>
  );
}

function ScheduleActions({ number }: { number: number }) {
  const app = useApp();
  const reason = whyNot(app, "run");
  const schedule = { params: { path: { app: app.id, number: String(number) } } };

  return (
    <>
      <Action
        icon={Play}
        disabledReason={reason}
        title={`Run schedule ${number} now`}
        description="The command runs once, in addition to its usual times."
        submitLabel="Run now"
        command={() => flynnApp(app, "cron", "run", number)}
        run={() => api.POST("/apps/{app}/schedules/{number}/runs", schedule)}
        success="Started the run."
      />
      <Action
        icon={Trash2}
        disabledReason={reason}
        title={`Remove schedule ${number}`}
        description="The schedule is lost, and its command no longer runs."
        submitLabel="Remove schedule"
        isDestructive
        command={() => flynnApp(app, "cron", "remove", number)}
        run={() => api.DELETE("/apps/{app}/schedules/{number}", schedule)}
        success="Removed the schedule."
      />
    </>
  );
}
