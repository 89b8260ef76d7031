//! The actions that make up a plan.

use std::sync::Arc;

use flynn_types::id::{HostId, JobUuid};

use crate::reason::{Obstacle, Reason};
use crate::time::Time;
use crate::world::{FormationIndex, HostIndex, JobIndex};

/// One step of a plan. Each action that does I/O produces one [`Response`](crate::event::Response), even if it fails.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Create a pending job that may start from `not_before` on.
    Create {
        job: JobUuid,
        formation: FormationIndex,
        kind: Arc<str>,
        number: Option<u32>,
        restarts: u32,
        not_before: Time,
        waiting: Option<Reason>,
    },
    /// Record why a job cannot start now.
    Wait {
        job: JobUuid,
        reason: Reason,
    },
    /// Create the job's new volumes on a host, then start it there.
    Start {
        job: JobUuid,
        host: HostIndex,
        volumes: Vec<VolumeClaim>,
    },
    /// Drop a job that is no longer needed and has no host.
    Cancel {
        job: JobIndex,
    },
    /// Move a job to the stopping phase.
    Stop {
        job: JobIndex,
    },
    /// Deregister a stopping job from its services, so that routers drain it.
    Deregister {
        job: JobIndex,
    },
    /// Ask the host to stop the job's process.
    Terminate {
        job: JobIndex,
    },
    /// Ask a host to stop a job that should not run there.
    TerminateStray {
        host: HostIndex,
        job: JobUuid,
    },
    /// Query the host for one job.
    LookUp {
        job: JobIndex,
    },
    /// Write the job's current state to the controller.
    Save {
        job: JobIndex,
    },
    SaveVolume {
        volume: String,
    },
    /// Mark a job as down that the controller lists as active but no host runs.
    SaveOrphan {
        job: JobUuid,
    },
    /// Report that a scale request is complete.
    CompleteScale {
        formation: FormationIndex,
        request: String,
    },
    /// Report why a scale request will not complete soon.
    ExplainScale {
        formation: FormationIndex,
        request: String,
        obstacle: Obstacle,
    },
    /// Fetch a formation from the controller.
    Fetch {
        formation: FormationIndex,
    },
    /// Check a host's health.
    Check {
        host: HostIndex,
    },
    /// List a host's jobs, volumes and sinks.
    List {
        host: HostIndex,
    },
    /// Add and remove log sinks on a host.
    SyncSinks {
        host: HostId,
        put: Vec<String>,
        remove: Vec<String>,
    },
}

/// A volume for a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeClaim {
    pub id: String,
    pub path: String,
    pub delete_on_stop: bool,
    /// The volume must be created on the host first.
    pub new: bool,
    /// The job number to which the volume belongs from now on.
    pub number: Option<u32>,
}
