//! Scheduled jobs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::GoTime;

/// A command that runs in a one-off job of the app's current release, at the times of a cron expression.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Schedule {
    /// Counts from 1 in each app.
    pub number: i32,
    /// Five fields such as `0 3 * * *`, or a name such as `@daily`.
    pub expression: String,
    /// A name such as `Europe/Berlin`. Empty means UTC.
    pub time_zone: String,
    pub args: Vec<String>,
    /// A run starts even if the previous one has not ended.
    pub allow_overlap: bool,
    /// Each push replaces the schedules that come from `app.json`.
    pub from_app_json: bool,
    pub next_at: Option<GoTime>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    /// No host has confirmed the job yet.
    #[default]
    Starting,
    Running,
    Succeeded,
    Failed,
    /// The previous run had not ended.
    Skipped,
    /// The cluster was down at that time.
    Missed,
}

impl RunState {
    pub const ALL: [Self; 6] =
        [Self::Starting, Self::Running, Self::Succeeded, Self::Failed, Self::Skipped, Self::Missed];

    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Missed => "missed",
        }
    }

    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Starting | Self::Running)
    }
}

/// The outcome of one of a schedule's times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScheduledRun {
    pub id: i64,
    /// The schedule's number.
    pub schedule: i32,
    pub due_at: GoTime,
    pub state: RunState,
    #[serde(rename = "job")]
    pub job_id: String,
    /// Why the run did not succeed.
    pub reason: String,
    /// The last lines of a run that has ended. Lists leave them out.
    pub output: String,
}
