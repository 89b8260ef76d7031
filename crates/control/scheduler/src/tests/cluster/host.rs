//! A host of the cluster in memory.

use std::collections::{BTreeMap, BTreeSet};

use flynn_types::host::{JobStatus, VolumeInfo};
use flynn_types::id::{HostId, JobUuid};

use crate::Time;
use crate::event::{HostRegistration, JobReport};
use crate::world::{FormationKey, ResourceAmounts};

pub(in crate::tests) struct SimHost {
    pub(in crate::tests) id: HostId,
    pub(in crate::tests) tags: BTreeMap<String, String>,
    pub(in crate::tests) draining: bool,
    pub(in crate::tests) shutting_down: bool,
    pub(in crate::tests) registered: bool,
    pub(in crate::tests) reachable: bool,
    /// When it became unreachable.
    pub(in crate::tests) unreachable_since: Option<Time>,
    /// The response to a start may have been lost.
    pub(in crate::tests) uncertain: bool,
    /// The error with which it refuses starts.
    pub(in crate::tests) refuses: Option<String>,
    pub(in crate::tests) jobs: BTreeMap<JobUuid, HostJob>,
    pub(in crate::tests) volumes: BTreeMap<String, VolumeInfo>,
    pub(in crate::tests) capacity: ResourceAmounts,
    pub(in crate::tests) max_jobs: Option<usize>,
    pub(in crate::tests) term: u64,
    /// Schedulers whose event streams are broken.
    pub(in crate::tests) broken_streams: BTreeSet<usize>,
    /// Jobs stay starting.
    pub(in crate::tests) slow: bool,
    /// Jobs that it starts at once; it has no queue for others.
    pub(in crate::tests) starts_at_once: usize,
    /// Connections to it time out instead of being refused.
    pub(in crate::tests) vanished: bool,
}

#[derive(Clone, Debug)]
pub(in crate::tests) struct HostJob {
    pub(in crate::tests) report: JobReport,
    /// The service that it registers with.
    pub(in crate::tests) service: Option<String>,
}

impl SimHost {
    pub(super) fn new(id: &HostId, tags: &[(&str, &str)]) -> Self {
        Self {
            id: id.clone(),
            tags: tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            draining: false,
            shutting_down: false,
            registered: true,
            reachable: true,
            unreachable_since: None,
            uncertain: false,
            refuses: None,
            jobs: BTreeMap::new(),
            volumes: BTreeMap::new(),
            capacity: ResourceAmounts { memory: 64 << 30, cpu: 16_000 },
            max_jobs: Some(1000),
            term: 0,
            broken_streams: BTreeSet::new(),
            slow: false,
            starts_at_once: usize::MAX,
            vanished: false,
        }
    }

    pub(in crate::tests) fn registration(&self) -> HostRegistration {
        HostRegistration {
            id: self.id.clone(),
            addr: format!("{}:1113", self.id),
            tags: self.tags.clone(),
            draining: self.draining,
            shutting_down: self.shutting_down,
            max_jobs: self.max_jobs,
        }
    }

    /// Starting and running jobs of a type.
    pub(in crate::tests) fn active<'a>(
        &'a self,
        key: &'a FormationKey,
        kind: &'a str,
    ) -> impl Iterator<Item = JobUuid> + 'a {
        let of = move |job: &&HostJob| {
            let report = &job.report;
            report.status.is_active()
                && *report.app == *key.app
                && *report.release == *key.release
                && report.kind == kind
        };
        self.jobs.values().filter(of).map(|job| job.report.uuid)
    }

    pub(super) fn listed(&self) -> Vec<JobReport> {
        self.jobs.values().filter(|job| job.report.status.is_active()).map(|job| job.report.clone()).collect()
    }

    /// A job that is active and has the volume.
    pub(super) fn holder(&self, volume: &str) -> Option<JobUuid> {
        let has =
            |job: &&HostJob| job.report.status.is_active() && job.report.volumes.iter().any(|mount| mount.id == volume);
        self.jobs.values().find(has).map(|job| job.report.uuid)
    }

    /// Fails all its jobs, as a power cut does.
    pub(in crate::tests) fn power_off(&mut self) {
        for job in self.jobs.values_mut().filter(|job| job.report.status.is_active()) {
            job.report.status = JobStatus::Failed;
            job.report.error = Some("the host was restarted".into());
        }
    }
}
