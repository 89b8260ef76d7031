//! Jobs and their phases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::controller::JobState;
use flynn_types::id::{AppId, HostId, JobUuid, ReleaseId};

use super::formation::{Exit, FormationIndex, ResourceAmounts};
use super::host::HostIndex;
use crate::arena::Index;
use crate::event::WriteOutcome;
use crate::reason::Reason;
use crate::time::Time;

/// The index of a job in the world.
pub type JobIndex = Index<Job>;

/// The maximum number of failed starts remembered per job.
const MAX_AVOIDED: usize = 64;
/// The base of the exponential delay after failed writes.
const SAVE_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_SAVE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// A job.
#[derive(Clone)]
pub struct Job {
    pub uuid: JobUuid,
    pub app: Arc<AppId>,
    pub release: Arc<ReleaseId>,
    /// Empty for one-off jobs.
    pub kind: Arc<str>,
    /// The 2 of `web.2`. Jobs of system apps, and jobs that an earlier version started, have none.
    pub number: Option<u32>,
    /// A user wants the job replaced. The request expires at this time unless it is repeated.
    pub(crate) restart_until: Option<Time>,
    pub phase: Phase,
    /// Why it does not run yet.
    pub waiting: Option<Reason>,
    pub restarts: u32,
    /// The exit of the job that this one replaces.
    pub(crate) previous_exit: Option<Exit>,
    pub created: Time,
    pub exit_status: Option<i32>,
    pub host_error: Option<String>,
    pub volumes: Vec<Mount>,
    /// The ids of the volumes of another app that it mounts.
    pub(crate) borrowed_volumes: Vec<String>,
    /// `None` for one-off jobs.
    pub(crate) formation: Option<FormationIndex>,
    pub(crate) requests: ResourceAmounts,
    /// Start attempts that failed.
    pub(crate) attempts: u32,
    /// When the first and the last of those attempts failed.
    pub(crate) failure_times: Option<(Time, Time)>,
    /// Hosts that failed to start it.
    pub(crate) avoid: Vec<HostId>,
    /// When its host last reported it.
    pub(crate) last_seen: Time,
    /// Its process runs, though its service may not be up yet.
    pub(crate) process_running: bool,
    pub(crate) looked_up: bool,
    /// The host of a stopped job, needed for its record and its logs.
    pub(crate) last_host: Option<HostId>,
    /// Set if this scheduler did not create the job.
    pub(crate) adopted: Option<Box<AdoptedJob>>,
    pub(crate) save: SaveState,
}

/// The details of an adopted job that only its host knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdoptedJob {
    pub args: Vec<String>,
    pub meta: BTreeMap<String, String>,
}

/// A volume of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    pub id: String,
    pub path: String,
    pub delete_on_stop: bool,
}

/// The lifecycle phase of a job. A blocked job is pending with a [`Reason`] that blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Waits to be placed.
    Pending {
        not_before: Time,
    },
    /// A host was asked to start it.
    Placed {
        host: HostIndex,
        accepted: bool,
    },
    /// The host has it, but it does not serve yet.
    Starting {
        host: HostIndex,
    },
    Running {
        host: HostIndex,
        since: Time,
    },
    Stopping {
        host: HostIndex,
        step: StopStep,
    },
    Stopped,
}

/// Steps of a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopStep {
    /// The start request is still in flight, and a stop request could overtake it.
    AwaitingStart,
    /// Ready to be deregistered, or terminated if no router knows it.
    Due,
    Deregistering,
    /// Routers finish their requests to it, until this time at the latest.
    Draining {
        until: Time,
    },
    /// Ready to be terminated.
    Drained,
    Terminating,
    /// The stop request was sent, and is repeated at this time.
    Requested {
        retry_at: Time,
    },
}

impl Phase {
    pub fn host(self) -> Option<HostIndex> {
        match self {
            Self::Pending { .. } | Self::Stopped => None,
            Self::Placed { host, .. }
            | Self::Starting { host }
            | Self::Running { host, .. }
            | Self::Stopping { host, .. } => Some(host),
        }
    }

    /// Whether it counts as part of its formation.
    pub fn is_live(self) -> bool {
        !matches!(self, Self::Stopping { .. } | Self::Stopped)
    }

    /// Whether its host has reported it as starting or running.
    pub(crate) fn is_up(self) -> bool {
        matches!(self, Self::Starting { .. } | Self::Running { .. })
    }
}

/// Tracks which version of a job or volume the controller has stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SaveState {
    /// Grows with each change.
    pub(crate) version: u32,
    pub(crate) saved: u32,
    pub(crate) in_flight: bool,
    pub(crate) failures: u32,
}

impl Job {
    /// The state that the controller stores.
    pub fn state(&self) -> JobState {
        match self.phase {
            Phase::Pending { .. } if self.waiting.as_ref().is_some_and(Reason::blocks) => JobState::Blocked,
            Phase::Pending { .. } | Phase::Placed { .. } => JobState::Pending,
            Phase::Starting { .. } => JobState::Starting,
            Phase::Running { .. } => JobState::Up,
            Phase::Stopping { .. } => JobState::Stopping,
            Phase::Stopped => JobState::Down,
        }
    }

    /// Position in the order of age, oldest first.
    pub(crate) fn age(&self) -> (Time, JobUuid) {
        (self.created, self.uuid)
    }

    /// Records that the host failed to start it.
    pub(crate) fn avoid(&mut self, host: &HostId) {
        if self.avoid.len() >= MAX_AVOIDED {
            self.avoid.remove(0);
        }
        self.avoid.push(host.clone());
    }

    /// Describes how it exited.
    pub(crate) fn exit_reason(&self) -> String {
        match (&self.host_error, self.exit_status) {
            (Some(error), _) => error.clone(),
            (None, Some(status)) => format!("exit status {status}"),
            (None, None) => "unknown".into(),
        }
    }
}

impl SaveState {
    /// Whether the controller has the latest version.
    pub(crate) fn is_current(self) -> bool {
        self.saved == self.version
    }

    /// Records the outcome of a write. Returns the retry delay if it failed.
    pub(crate) fn record_outcome(&mut self, version: u32, outcome: WriteOutcome) -> Option<Duration> {
        self.in_flight = false;
        match outcome {
            // A retry would be refused too. The comparison of all jobs finds the difference later.
            WriteOutcome::Done | WriteOutcome::Refused => {
                self.saved = version;
                self.failures = 0;
                None
            }
            WriteOutcome::Failed => {
                self.failures = self.failures.saturating_add(1);
                Some(flynn_tasks::exponential_delay(SAVE_RETRY_DELAY, MAX_SAVE_RETRY_DELAY, self.failures))
            }
        }
    }
}
