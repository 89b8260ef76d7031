//! Generates ids for jobs and volumes, and remembers the ids of exited jobs.

use std::collections::{HashMap, VecDeque};

use flynn_types::id::{HostId, JobUuid};

/// The number of exited jobs that are remembered, so that late reports do not revive them.
const MAX_TOMBSTONES: usize = 20_000;

/// A sequence of ids that depends on a seed only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdGenerator {
    seed: u128,
    next: u64,
}

impl IdGenerator {
    pub(crate) fn new(seed: u128) -> Self {
        Self { seed, next: 0 }
    }

    pub(crate) fn next(&mut self) -> uuid::Uuid {
        let count = u128::from(self.next);
        self.next += 1;
        let (high, low) = ((self.seed >> 64) as u64, self.seed as u64);
        let mixed = (u128::from(mix(high ^ count as u64)) << 64) | u128::from(mix(low.wrapping_add(count as u64)));
        uuid::Builder::from_random_bytes(mixed.to_be_bytes()).into_uuid()
    }

    /// Skips the ids that were drawn from a copy.
    pub(crate) fn skip(&mut self, drawn: usize) {
        self.next += drawn as u64;
    }
}

/// One step of SplitMix64 (Steele, Lea, Flood 2014): a bijection, so different counts give different ids.
fn mix(value: u64) -> u64 {
    let mut mixed = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The most recently exited jobs, each with the first host that reported the exit.
#[derive(Clone, Default)]
pub(crate) struct Tombstones {
    order: VecDeque<JobUuid>,
    hosts: HashMap<JobUuid, HostId>,
}

impl Tombstones {
    pub(crate) fn insert(&mut self, job: JobUuid, host: &HostId) {
        if self.hosts.contains_key(&job) {
            return;
        }
        self.hosts.insert(job, host.clone());
        self.order.push_back(job);
        if self.order.len() > MAX_TOMBSTONES
            && let Some(oldest) = self.order.pop_front()
        {
            self.hosts.remove(&oldest);
        }
    }

    pub(crate) fn host(&self, job: JobUuid) -> Option<&HostId> {
        self.hosts.get(&job)
    }
}
