//! Chooses the host for a job.

use std::collections::BTreeSet;

use flynn_types::id::HostId;

use super::draft::{Candidate, Draft, NewJob};
use crate::action::{Action, VolumeClaim};
use crate::reason::Reason;
use crate::time::Time;
use crate::world::{BRIEF_FAULT_THRESHOLD, Formation, Host, HostIndex, JobIndex, ResourceAmounts, TypeState, World};

/// The maximum number of hosts named in a reason.
const MAX_NAMED_HOSTS: usize = 3;

/// The schedulable hosts and their load, including the jobs that this plan has placed.
pub(super) struct Placer {
    slots: Vec<Slot>,
    /// By load in thousandths, the emptiest first.
    order: BTreeSet<(i64, HostIndex)>,
    /// No host has fewer jobs of the type that is being placed.
    min_same_type: u32,
    /// Slots with jobs of that type.
    used: Vec<HostIndex>,
}

#[derive(Clone, Default)]
struct Slot {
    requested: ResourceAmounts,
    load: i64,
    /// Jobs of the type that is being placed.
    same_type: u32,
    cooling: bool,
    /// The host's total number of jobs.
    jobs: usize,
    max_jobs: usize,
}

impl Slot {
    fn is_full(&self) -> bool {
        self.jobs >= self.max_jobs
    }

    /// Other hosts are preferred then, because one-off jobs need room too.
    fn is_nearly_full(&self) -> bool {
        self.jobs * 10 >= self.max_jobs * 9
    }
}

impl Placer {
    pub(super) fn new(world: &World, now: Time) -> Self {
        let mut slots = vec![Slot::default(); world.hosts.slot_count()];
        let mut order = BTreeSet::new();
        for (index, host) in world.hosts.iter() {
            let load = host.load(host.requested);
            let cooling = host.cooldown_until > now;
            let jobs = host.jobs.len();
            let max_jobs = host.max_jobs;
            slots[index.position()] = Slot { requested: host.requested, load, same_type: 0, cooling, jobs, max_jobs };
            if host.unschedulable_reason().is_none() {
                order.insert((load, index));
            }
        }
        Self { slots, order, min_same_type: 0, used: Vec::new() }
    }

    /// Resets the per-type counts from the existing `jobs` of the next type.
    fn start_type(&mut self, world: &World, jobs: &[JobIndex]) {
        for host in self.used.drain(..) {
            self.slots[host.position()].same_type = 0;
        }
        self.min_same_type = 0;
        for host in jobs.iter().filter_map(|job| world.jobs[*job].phase.host()) {
            self.slots[host.position()].same_type += 1;
            self.used.push(host);
        }
    }

    /// Returns the best host: by fewest failed starts, then fewest jobs of the type, then lowest load.
    fn choose(&mut self, world: &World, kind: &TypeState, avoid: &[HostId]) -> Option<HostIndex> {
        let mut best: Option<((usize, u32), HostIndex)> = None;
        for (_, index) in &self.order {
            let slot = &self.slots[index.position()];
            let host = &world.hosts[*index];
            if !host.has_tags(&kind.tags) || !host.has_memory_for(kind.requests.memory) || slot.is_full() {
                continue;
            }
            let failures = avoid.iter().filter(|id| **id == host.id).count()
                + usize::from(slot.cooling)
                + usize::from(slot.is_nearly_full());
            let fit = (failures, slot.same_type);
            if best.is_none_or(|(best, _)| fit < best) {
                best = Some((fit, *index));
            }
            if fit <= (0, self.min_same_type) {
                break;
            }
        }
        let ((failures, same_type), host) = best?;
        if failures == 0 {
            self.min_same_type = same_type;
        }
        Some(host)
    }

    fn is_full(&self, host: HostIndex) -> bool {
        self.slots[host.position()].is_full()
    }

    /// Adds a job to the host's load.
    pub(super) fn assign(&mut self, world: &World, host: HostIndex, requests: ResourceAmounts) {
        let slot = &mut self.slots[host.position()];
        slot.requested.memory += requests.memory;
        slot.requested.cpu += requests.cpu;
        slot.same_type += 1;
        slot.jobs += 1;
        self.used.push(host);
        let load = world.hosts[host].load(slot.requested);
        let before = std::mem::replace(&mut slot.load, load);
        if self.order.remove(&(before, host)) {
            self.order.insert((load, host));
        }
    }
}

impl Draft<'_> {
    /// Places the jobs that are due, or records why they cannot be placed.
    pub(super) fn place_due(&mut self, formation: &Formation, kind: &TypeState, jobs: &[JobIndex], new: &[NewJob]) {
        let candidates = self.candidates(jobs, new);
        if candidates.is_empty() {
            return;
        }
        let world = self.world;
        self.placer().start_type(world, jobs);
        let mut cached_reason = None;
        for candidate in &candidates {
            if let Some(spec) = formation.spec.as_ref().filter(|_| formation.borrows_volumes()) {
                self.place_beside_owner(&spec.release, kind, candidate);
            } else if !kind.volumes.is_empty() {
                self.place_with_volumes(formation, kind, candidate);
            } else if let Some(host) = self.placer().choose(world, kind, candidate.avoid) {
                self.start(candidate, kind, host, Vec::new());
            } else {
                let reason = cached_reason.get_or_insert_with(|| self.explain_no_host(kind)).clone();
                self.wait(candidate, reason);
            }
        }
    }

    /// Returns the best host for a job without existing volumes.
    pub(super) fn best_host(&mut self, kind: &TypeState, avoid: &[HostId]) -> Option<HostIndex> {
        let world = self.world;
        self.placer().choose(world, kind, avoid)
    }

    /// Returns the host for a new peer of a database. Its volume keeps the peer there, and a database cannot lose a
    /// host with two of its peers. So a host without a peer comes first, even if it has just failed to start a job,
    /// does not answer, or has only just joined.
    pub(super) fn host_for_peer(&mut self, kind: &TypeState, peer: &Candidate<'_>) -> Result<HostIndex, Reason> {
        let best = self.best_host(kind, peer.avoid).ok_or_else(|| self.explain_no_host(kind))?;
        let world = self.world;
        let slots = &self.placer().slots;
        if slots[best.position()].same_type == 0 {
            return Ok(best);
        }

        let failed_starts = |host: &Host| peer.avoid.iter().filter(|id| **id == host.id).count();
        let free_hosts = world.hosts.iter().filter(|(index, host)| {
            let slot = &slots[index.position()];
            let fits = host.has_tags(&kind.tags) && host.has_memory_for(kind.requests.memory) && !slot.is_full();
            let is_leaving = host.draining || host.shutting_down;
            let refuses_peer = failed_starts(host) > 0 && peer.failing_for >= BRIEF_FAULT_THRESHOLD;
            slot.same_type == 0 && fits && !is_leaving && !refuses_peer && !host.cannot_be_listed
        });

        let must_wait = |host: &Host| host.unschedulable_reason().is_some();
        match free_hosts.min_by_key(|(_, host)| (must_wait(host), failed_starts(host))) {
            Some((index, host)) if !must_wait(host) => Ok(index),
            // The wait ends when the host answers, is given up, or turns out not to list its jobs.
            Some((_, host)) => Err(Reason::PeerHost { host: host.id.to_string() }),
            None => Ok(best),
        }
    }

    pub(super) fn start(
        &mut self,
        candidate: &Candidate<'_>,
        kind: &TypeState,
        host: HostIndex,
        volumes: Vec<VolumeClaim>,
    ) {
        let world = self.world;
        self.placer().assign(world, host, kind.requests);
        self.claimed_volumes.extend(volumes.iter().map(|claim| claim.id.clone()));
        self.actions.push(Action::Start { job: candidate.job, host, volumes });
    }

    /// Explains why no host accepts a job of the type.
    pub(super) fn explain_no_host(&mut self, kind: &TypeState) -> Reason {
        let mut hosts: Vec<_> = self.world.hosts().collect();
        if hosts.is_empty() {
            return Reason::NoHosts;
        }
        hosts.retain(|host| host.has_tags(&kind.tags));
        if hosts.is_empty() {
            let tags: Vec<_> = kind.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
            return Reason::NoTag(tags.join(" and "));
        }
        let largest = hosts.iter().rev().max_by_key(|host| host.size().memory).expect("there are hosts");
        if !largest.has_memory_for(kind.requests.memory) {
            let (needed, largest, host) = (kind.requests.memory, largest.size().memory, largest.id.to_string());
            return Reason::Memory { needed, largest, host };
        }
        let world = self.world;
        let placer = self.placer();
        let why = |host: &&Host| {
            let is_full = placer.is_full(world.host_ids[&host.id]);
            let room = if is_full { "runs as many jobs as it can" } else { "is too small" };
            format!("{} {}", host.id, host.unschedulable_reason().unwrap_or(room))
        };
        let mut named: Vec<_> = hosts.iter().take(MAX_NAMED_HOSTS).map(why).collect();
        if hosts.len() > MAX_NAMED_HOSTS {
            named.push(format!("and {} more", hosts.len() - MAX_NAMED_HOSTS));
        }
        Reason::Unschedulable(named.join(", "))
    }
}

impl World {
    /// Returns the hosts that can take a one-off job with this much memory, the best one first.
    pub(crate) fn hosts_for_one_off_job(&self, memory: i64, now: Time) -> Vec<HostId> {
        let placer = Placer::new(self, now);
        let mut hosts: Vec<_> = placer.order.iter().map(|(_, host)| *host).collect();
        hosts.retain(|host| !placer.is_full(*host) && self.hosts[*host].has_memory_for(memory));
        hosts.sort_by_key(|host| placer.slots[host.position()].cooling);
        hosts.into_iter().map(|host| self.hosts[host].id.clone()).collect()
    }
}
