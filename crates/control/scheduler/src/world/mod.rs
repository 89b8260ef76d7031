//! The known state of the cluster, with the indexes and change tracking that make planning cheap.

mod change_tracking;
mod demand;
mod formation;
mod host;
mod ids;
mod job;
pub(crate) mod loan;
mod routers;
mod routing;
mod scale;
mod sleep;
mod volume;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use flynn_types::controller::Sink;
use flynn_types::id::{AppId, HostId, JobUuid};

pub use formation::{Formation, FormationIndex, FormationKey, FormationSpec, ResourceAmounts};
pub(crate) use host::BRIEF_FAULT_THRESHOLD;
pub use host::{CHECK_INTERVAL, COOLDOWN_PERIOD, Host, HostIndex};
pub use job::{AdoptedJob, Job, JobIndex, Mount, Phase, StopStep};
pub use routing::ROUTER_TIMEOUT;
pub use volume::Volume;

pub(crate) use change_tracking::Timer;
pub(crate) use formation::{Exit, Fetch, TypeState};
pub(crate) use host::{Check, DEFAULT_MAX_JOBS, Listing};
pub(crate) use ids::{IdGenerator, Tombstones};
pub(crate) use job::SaveState;
pub(crate) use scale::{PLACE_TIMEOUT, PendingScale, ReportState};
pub(crate) use sleep::{SleepTimes, Sleeper};

use crate::arena::Arena;
use crate::time::Time;
use change_tracking::DirtySet;
use routing::Routing;
use sleep::Sleepers;
use volume::Volumes;

/// How long a new leader waits for host listings.
pub const TAKE_OVER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// This scheduler's role in the leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Discovery has not named a leader yet.
    Unknown,
    Follower,
    /// `term` is higher than that of any leader before.
    Leader {
        term: u64,
        since: Time,
    },
}

/// The known state of the cluster.
#[derive(Clone)]
pub struct World {
    pub(crate) role: Role,
    /// Highest term seen.
    pub(crate) term: u64,
    pub(crate) hosts: Arena<Host>,
    pub(crate) host_ids: BTreeMap<HostId, HostIndex>,
    pub(crate) formations: Arena<Formation>,
    pub(crate) formation_keys: HashMap<FormationKey, FormationIndex>,
    pub(crate) apps: HashMap<Arc<AppId>, BTreeSet<FormationIndex>>,
    /// Whether all existing formations have arrived.
    pub(crate) formations_current: bool,
    pub(crate) volumes_current: bool,
    pub(crate) jobs: Arena<Job>,
    pub(crate) uuids: HashMap<JobUuid, JobIndex>,
    /// Jobs whose exit a host has confirmed.
    pub(crate) tombstones: Tombstones,
    /// Stopped jobs that the controller does not know of yet.
    pub(crate) stopped: usize,
    pub(crate) volumes: Volumes,
    pub(crate) routing: Routing,
    pub(crate) sleepers: Sleepers,
    pub(crate) services: BTreeMap<String, BTreeSet<FormationIndex>>,
    pub(crate) sinks: Option<BTreeMap<String, Sink>>,
    /// Records of jobs that no host runs, to be marked as down.
    pub(crate) orphans: BTreeMap<JobUuid, Orphan>,
    /// The controller's active jobs and the time of the request, held until this scheduler can compare them.
    pub(crate) pending_comparison: Option<(Time, Vec<flynn_types::controller::Job>)>,
    /// Records of jobs that may run on hosts that are not listed yet.
    pub(crate) deferred_records: Vec<flynn_types::controller::Job>,
    pub(crate) ids: IdGenerator,
    pub(crate) dirty: DirtySet,
    pub(crate) timers: BTreeSet<(Time, Timer)>,
}

/// The controller's record of an active job that is on no host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Orphan {
    pub(crate) record: flynn_types::controller::Job,
    pub(crate) in_flight: bool,
}

impl World {
    /// An empty world. Equal seeds give equal ids of new jobs.
    pub fn new(seed: u128) -> Self {
        Self {
            role: Role::Unknown,
            term: 0,
            hosts: Arena::default(),
            host_ids: BTreeMap::new(),
            formations: Arena::default(),
            formation_keys: HashMap::new(),
            apps: HashMap::new(),
            formations_current: false,
            volumes_current: false,
            jobs: Arena::default(),
            uuids: HashMap::new(),
            tombstones: Tombstones::default(),
            stopped: 0,
            volumes: Volumes::default(),
            routing: Routing::default(),
            sleepers: Sleepers::default(),
            services: BTreeMap::new(),
            sinks: None,
            orphans: BTreeMap::new(),
            pending_comparison: None,
            deferred_records: Vec::new(),
            ids: IdGenerator::new(seed),
            dirty: DirtySet::default(),
            timers: BTreeSet::new(),
        }
    }

    pub fn role(&self) -> Role {
        self.role
    }

    /// The term to send with every write, when this scheduler leads.
    pub fn leader_term(&self) -> Option<u64> {
        match self.role {
            Role::Leader { term, .. } => Some(term),
            Role::Unknown | Role::Follower => None,
        }
    }

    /// Whether jobs may be started and stopped: this scheduler leads and knows the desired and current state.
    pub fn can_schedule(&self, now: Time) -> bool {
        let Role::Leader { since, .. } = self.role else { return false };
        let all_listed = self.dirty.unlisted.is_empty() || now >= since + TAKE_OVER_TIMEOUT;
        all_listed && self.formations_current && self.volumes_current
    }

    pub fn job(&self, uuid: JobUuid) -> Option<&Job> {
        self.jobs.find(*self.uuids.get(&uuid)?)
    }

    pub fn job_at(&self, index: JobIndex) -> Option<&Job> {
        self.jobs.find(index)
    }

    /// Returns all jobs, including stopped ones that are not saved yet.
    pub fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.iter().map(|(_, job)| job)
    }

    pub fn host(&self, id: &HostId) -> Option<&Host> {
        self.hosts.find(*self.host_ids.get(id)?)
    }

    pub fn host_at(&self, index: HostIndex) -> Option<&Host> {
        self.hosts.find(index)
    }

    /// In the order of their ids.
    pub fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.host_ids.values().map(|index| &self.hosts[*index])
    }

    pub fn formation(&self, key: &FormationKey) -> Option<&Formation> {
        self.formations.find(*self.formation_keys.get(key)?)
    }

    pub fn formation_at(&self, index: FormationIndex) -> Option<&Formation> {
        self.formations.find(index)
    }

    pub fn formations(&self) -> impl Iterator<Item = &Formation> {
        self.formations.iter().map(|(_, formation)| formation)
    }

    pub fn volume(&self, id: &str) -> Option<&Volume> {
        self.volumes.find(id)
    }

    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter()
    }

    /// Whether all formations and volumes have arrived from the controller.
    pub fn is_current(&self) -> bool {
        self.formations_current && self.volumes_current
    }

    /// Whether every host gets one of the job's type.
    pub fn is_omni(&self, job: &Job) -> bool {
        let formation = job.formation.and_then(|index| self.formations.find(index));
        formation.and_then(|formation| formation.kind(&job.kind)).is_some_and(|kind| kind.omni)
    }

    /// The controller's record of a sink.
    pub fn sink_record(&self, id: &str) -> Option<&Sink> {
        self.sinks.as_ref()?.get(id)
    }

    /// Services to watch in discovery.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.services.keys().map(String::as_str)
    }

    /// Returns the desired number of jobs of a type, across all hosts.
    pub fn desired_count(&self, formation: &Formation, kind: &str) -> usize {
        formation.kind(kind).map_or(0, |kind| self.effective_count(formation, kind))
    }

    pub(crate) fn effective_count(&self, formation: &Formation, kind: &TypeState) -> usize {
        if !kind.omni {
            return self.guarded_count(formation, kind);
        }
        let hosts = self.hosts.iter().filter(|(_, host)| host.counts_for_omni() && host.has_tags(&kind.tags));
        self.guarded_count(formation, kind) * hosts.count()
    }

    /// Returns the requested count. A critical app scaled to zero keeps its previous count until another release runs.
    pub(crate) fn guarded_count(&self, formation: &Formation, kind: &TypeState) -> usize {
        if kind.is_asleep {
            return 0;
        }
        if kind.count > 0 || !formation.is_critical() || (kind.previous_count == 0 && kind.jobs.is_empty()) {
            return kind.count;
        }
        let runs = |index: &FormationIndex| {
            let kinds = &self.formations[*index].types;
            kinds.iter().flat_map(|kind| &kind.jobs).any(|job| self.jobs[*job].phase.is_up())
        };
        let releases = self.apps.get(&formation.key.app);
        if releases.map_or(0, |releases| releases.iter().filter(|index| runs(index)).count()) >= 2 {
            return 0;
        }
        // The previous count is lost when the scheduler restarts.
        if kind.previous_count > 0 || kind.omni { kind.previous_count.max(1) } else { kind.jobs.len() }
    }
}
