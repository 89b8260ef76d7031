//! Hosts: where jobs run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_types::host::SinkInfo;
use flynn_types::id::HostId;
use flynn_types::resource::ResourceType;

use super::formation::ResourceAmounts;
use super::job::JobIndex;
use crate::arena::Index;
use crate::time::Time;

/// The index of a host in the world.
pub type HostIndex = Index<Host>;

/// A host is lost after this many consecutive failed checks.
const MAX_FAILED_CHECKS: u32 = 10;
/// From the end of one check to the next.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Checks of a dead host time out instead of failing fast. This many suffice if they span as long as ten fast ones.
const MIN_FAILED_CHECKS: u32 = 3;
/// How long a host that did not respond to a start is the last choice for all jobs.
pub const COOLDOWN_PERIOD: Duration = Duration::from_secs(30);
/// A database's new peer keeps trying a free host whose requests fail for less than this. It outlasts a daemon's restart.
pub(crate) const BRIEF_FAULT_THRESHOLD: Duration = Duration::from_secs(10);

/// Assumed for a host that has not reported its capacity.
const DEFAULT_CAPACITY: ResourceAmounts = ResourceAmounts { memory: 16 << 30, cpu: 4000 };

/// The job limit of a host that reports none. Earlier versions have 253 addresses.
pub(crate) const DEFAULT_MAX_JOBS: usize = 240;

/// A host.
#[derive(Clone)]
pub struct Host {
    pub id: HostId,
    /// `host:port` of its API.
    pub addr: String,
    pub tags: BTreeMap<String, String>,
    pub draining: bool,
    pub shutting_down: bool,
    /// Whether it is registered in discovery.
    pub registered: bool,
    /// It left discovery or failed a check, and has not passed one since.
    pub suspect: bool,
    /// Checks that failed since the last success.
    pub failed_checks: u32,
    /// When the first of those checks failed.
    pub(crate) unreachable_since: Time,
    pub capacity: Option<ResourceAmounts>,
    pub max_jobs: usize,
    pub(crate) check: Check,
    pub(crate) listing: Listing,
    /// When the last successful listing was requested.
    pub(crate) listed: Option<Time>,
    /// When a listing first failed.
    pub(crate) listing_failed_at: Option<Time>,
    /// All its listings have failed, for longer than [`BRIEF_FAULT_THRESHOLD`].
    pub(crate) cannot_be_listed: bool,
    /// The term of its last listing. It refuses requests with earlier terms.
    pub(crate) fenced: Option<u64>,
    pub(crate) requested: ResourceAmounts,
    pub(crate) jobs: BTreeSet<JobIndex>,
    pub(crate) cooldown_until: Time,
    pub(crate) sinks: Option<Vec<SinkInfo>>,
}

/// The state of a host's health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    No,
    Due(Time),
    InFlight,
}

/// The state of listing a host's jobs and volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    Due(Time),
    InFlight,
}

impl Host {
    /// Counts a failed check. Returns whether the host is now lost.
    pub(crate) fn check_failed(&mut self, now: Time) -> bool {
        if self.failed_checks == 0 {
            self.unreachable_since = now;
        }
        self.failed_checks = self.failed_checks.saturating_add(1);
        let is_long = now.since(self.unreachable_since) >= MAX_FAILED_CHECKS * CHECK_INTERVAL;
        self.failed_checks >= MAX_FAILED_CHECKS || (self.failed_checks >= MIN_FAILED_CHECKS && is_long)
    }

    pub(crate) fn new(id: HostId, now: Time) -> Self {
        Self {
            id,
            addr: String::new(),
            tags: BTreeMap::new(),
            draining: false,
            shutting_down: false,
            registered: true,
            suspect: false,
            failed_checks: 0,
            unreachable_since: now,
            capacity: None,
            max_jobs: DEFAULT_MAX_JOBS,
            check: Check::No,
            listing: Listing::Due(now),
            listed: None,
            listing_failed_at: None,
            cannot_be_listed: false,
            fenced: None,
            requested: ResourceAmounts::default(),
            jobs: BTreeSet::new(),
            cooldown_until: Time::default(),
            sinks: None,
        }
    }

    pub(crate) fn has_tags(&self, tags: &[(String, String)]) -> bool {
        tags.iter().all(|(key, value)| self.tags.get(key) == Some(value))
    }

    /// Whether the host is believed to be alive.
    pub fn is_healthy(&self) -> bool {
        !self.suspect
    }

    /// Whether its jobs have been listed.
    pub fn is_listed(&self) -> bool {
        self.listed.is_some()
    }

    /// Returns why the host accepts no new jobs, or `None` if it does.
    pub fn unschedulable_reason(&self) -> Option<&'static str> {
        if self.shutting_down {
            Some("is shutting down")
        } else if !self.is_healthy() {
            Some("does not answer")
        } else if self.listed.is_none() {
            Some("has not reported its jobs yet")
        } else if self.draining {
            Some("is draining")
        } else {
            None
        }
    }

    /// Like [`Self::unschedulable_reason`], but a draining host accepts omni jobs.
    pub(crate) fn omni_unschedulable_reason(&self) -> Option<&'static str> {
        self.unschedulable_reason()
            .filter(|_| !self.draining || self.shutting_down || !self.is_healthy() || self.listed.is_none())
    }

    /// Whether omni types should have jobs on it.
    pub(crate) fn counts_for_omni(&self) -> bool {
        self.listed.is_some() && !self.shutting_down
    }

    pub(crate) fn size(&self) -> ResourceAmounts {
        self.capacity.filter(|size| size.memory > 0 && size.cpu > 0).unwrap_or(DEFAULT_CAPACITY)
    }

    /// Every host takes jobs with the default request, which nobody has chosen. A server of 1 GB reports a little less.
    pub(crate) fn has_memory_for(&self, request: i64) -> bool {
        request <= self.size().memory || Some(request) == ResourceType::Memory.default_limit()
    }

    /// Returns the load with `requested`, in thousandths of the capacity.
    pub(crate) fn load(&self, requested: ResourceAmounts) -> i64 {
        let size = self.size();
        let of = |used: i64, all: i64| used.saturating_mul(1000) / all;
        of(requested.memory, size.memory).max(of(requested.cpu, size.cpu))
    }
}
