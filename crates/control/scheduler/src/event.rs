//! The scheduler's inputs. Events may be repeated, late or out of order.

use std::collections::BTreeMap;
use std::sync::Arc;

use flynn_controller_client::FormationList;
use flynn_router_snapshot::{Demand, Snapshot};
use flynn_types::controller::{ExpandedFormation, Job as Record, SHARES_VOLUMES, Sink, Volume};
use flynn_types::host::{ActiveJob, JobStatus, SinkInfo, VolumeEvent, VolumeInfo, metadata};
use flynn_types::id::{AppId, HostId, JobUuid, ReleaseId};
use flynn_types::router::StreamEvent;

use crate::time::Time;
use crate::world::{AdoptedJob, FormationKey, Mount, ResourceAmounts};

/// An input from discovery, a router, the controller or a host.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "the driver's queue holds boxes")]
pub enum Event {
    /// A host registered in discovery, or updated its registration.
    HostUp(HostRegistration),
    HostDown(HostId),
    /// All hosts that discovery has.
    Hosts(Vec<HostRegistration>),
    /// Discovery named the leader: this scheduler or another one.
    Leader {
        ours: bool,
        term: u64,
    },
    InstanceUp {
        service: String,
        instance: String,
        job: JobUuid,
    },
    InstanceDown {
        service: String,
        instance: String,
    },
    /// A router's event stream opened or reopened.
    RouterUp(String),
    /// The state of the router when its stream opened. Routers of earlier versions send events instead.
    RouterSnapshot {
        router: String,
        snapshot: Arc<Snapshot>,
    },
    RouterDemand {
        router: String,
        demand: Demand,
    },
    /// The router is registered, but its event stream is not open.
    RouterSilent(String),
    RouterDown(String),
    Router {
        router: String,
        event: StreamEvent,
    },
    Formation(Box<ExpandedFormation>),
    /// The stream has delivered all existing formations.
    FormationsCurrent,
    /// All formations with a count above zero, as of `requested_at`.
    ActiveFormations {
        requested_at: Time,
        formations: FormationList,
    },
    Volume(Box<Volume>),
    VolumesCurrent,
    /// All sinks.
    Sinks(Vec<Sink>),
    /// A sink was created or changed, or deleted if it has no `config`.
    Sink(Sink),
    /// All jobs that the controller lists as active, as of `requested_at`.
    ActiveJobs {
        requested_at: Time,
        jobs: Vec<Record>,
    },
    /// A host's event stream opened. The host must be listed, because events may have been missed.
    HostStream(HostId),
    HostJob {
        host: HostId,
        report: Box<JobReport>,
    },
    HostVolume {
        host: HostId,
        event: Box<VolumeEvent>,
    },
    /// A user wants a job replaced by a new one.
    Restart(JobUuid),
    Response(Response),
}

/// A host's registration in discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostRegistration {
    pub id: HostId,
    /// `host:port` of its API.
    pub addr: String,
    pub tags: BTreeMap<String, String>,
    pub draining: bool,
    pub shutting_down: bool,
    /// Its job limit. Hosts of earlier versions do not report one.
    pub max_jobs: Option<usize>,
}

/// The result of an action.
#[derive(Clone, Debug)]
pub enum Response {
    Checked {
        host: HostId,
        alive: bool,
    },
    Listed {
        host: HostId,
        requested_at: Time,
        term: Option<u64>,
        listing: Option<Box<HostListing>>,
    },
    Started {
        job: JobUuid,
        host: HostId,
        outcome: StartOutcome,
    },
    LookedUp {
        job: JobUuid,
        host: HostId,
        outcome: LookUpOutcome,
    },
    Deregistered {
        job: JobUuid,
        done: bool,
    },
    /// `done` says whether the host accepted the stop request.
    Terminated {
        job: JobUuid,
        done: bool,
    },
    StrayTerminated {
        host: HostId,
        job: JobUuid,
    },
    Saved {
        job: JobUuid,
        version: u32,
        outcome: WriteOutcome,
    },
    VolumeSaved {
        volume: String,
        version: u32,
        outcome: WriteOutcome,
    },
    OrphanSaved {
        job: JobUuid,
    },
    ScaleCompleted {
        formation: FormationKey,
        request: String,
        outcome: WriteOutcome,
    },
    ScaleExplained {
        formation: FormationKey,
        request: String,
        outcome: WriteOutcome,
    },
    Fetched {
        formation: FormationKey,
        outcome: FetchOutcome,
    },
    SinksSynced {
        host: HostId,
        sinks: Option<Vec<SinkInfo>>,
    },
    /// A host or the controller knows a later leader than this one.
    Deposed {
        term: u64,
    },
}

/// The jobs, volumes, sinks and capacity of a host.
#[derive(Clone, Debug, Default)]
pub struct HostListing {
    /// The starting and running jobs.
    pub jobs: Vec<JobReport>,
    pub volumes: Vec<VolumeInfo>,
    pub sinks: Option<Vec<SinkInfo>>,
    /// Total memory and CPU, if the host reported them.
    pub capacity: Option<ResourceAmounts>,
}

/// Outcome of a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartOutcome {
    /// The host has stored the job.
    Accepted,
    /// The host starts too many at once.
    Busy,
    /// The job will not start there, for this reason.
    Refused(String),
    /// No response arrived, so the job may still start.
    Unknown(String),
}

/// Outcome of a job lookup.
#[derive(Clone, Debug)]
pub enum LookUpOutcome {
    Found(Box<JobReport>),
    /// The host does not know the job.
    Unknown,
    Failed,
}

/// Outcome of a write to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    Done,
    /// May succeed later.
    Failed,
    /// Will never succeed.
    Refused,
}

/// Outcome of fetching a formation.
#[derive(Clone, Debug)]
pub enum FetchOutcome {
    Found(Box<ExpandedFormation>),
    NotFound,
    Failed,
}

/// A host's report about a job of an app.
#[derive(Clone, Debug, PartialEq)]
pub struct JobReport {
    pub uuid: JobUuid,
    pub app: Arc<AppId>,
    pub release: Arc<ReleaseId>,
    pub kind: String,
    /// Part of a formation; a one-off job otherwise.
    pub scheduled: bool,
    pub status: JobStatus,
    pub created: Time,
    pub started: Time,
    pub exit_status: Option<i32>,
    pub error: Option<String>,
    pub requests: ResourceAmounts,
    pub volumes: Vec<Mount>,
    pub adopted: AdoptedJob,
}

impl JobReport {
    /// Returns `None` if the job belongs to no app and release.
    pub fn new(active: &ActiveJob) -> Option<Self> {
        let job = &active.job;
        let (host, uuid) = job.id.split_once('-')?;
        let app = job.meta(metadata::APP);
        let release = job.meta(metadata::RELEASE);
        if host.is_empty() || app.is_empty() || release.is_empty() {
            return None;
        }
        let own = |(key, _): &(&String, &String)| !key.starts_with("flynn-controller.");
        let meta = job.metadata.iter().filter(own).map(|(key, value)| (key.clone(), value.clone())).collect();
        Some(Self {
            uuid: uuid.parse().ok()?,
            app: AppId::new(app).into(),
            release: ReleaseId::new(release).into(),
            kind: job.meta(metadata::TYPE).into(),
            scheduled: job.meta(metadata::FORMATION) == "true",
            status: active.status,
            created: Time::from_wire(active.created_at),
            started: Time::from_wire(active.started_at),
            exit_status: active.exit_status,
            error: active.error.clone(),
            requests: ResourceAmounts::of(&job.resources),
            volumes: job.config.volumes.iter().filter(|_| job.meta(SHARES_VOLUMES).is_empty()).map(mount).collect(),
            adopted: AdoptedJob { args: job.config.args.clone(), meta },
        })
    }
}

fn mount(binding: &flynn_types::host::VolumeBinding) -> Mount {
    Mount { id: binding.volume.clone(), path: binding.target.clone(), delete_on_stop: binding.delete_on_stop }
}
