//! A plan under construction. Later decisions take the earlier ones into account.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use flynn_types::id::{AppId, JobUuid};

use super::place::Placer;
use crate::action::Action;
use crate::reason::Reason;
use crate::time::Time;
use crate::world::{FormationIndex, HostIndex, IdGenerator, Phase, World};

pub(super) struct Draft<'a> {
    pub(super) world: &'a World,
    pub(super) now: Time,
    pub(super) actions: Vec<Action>,
    pub(super) ids: IdGenerator,
    /// Created when the first job is placed.
    placer: Option<Placer>,
    /// Volumes that this plan has assigned.
    pub(super) claimed_volumes: HashSet<String>,
    /// The apps, types and numbers whose volumes this plan has assigned, with the reason why other jobs must wait for them.
    pub(super) claimed_numbers: HashMap<(Arc<AppId>, Arc<str>, u32), Reason>,
    /// Hosts whose volumes this plan has given to a type that is replaced host by host.
    pub(super) reserved_hosts: BTreeSet<(FormationIndex, Arc<str>, HostIndex)>,
    /// Formations with a job on its way from a draining host to another.
    moving: Option<BTreeSet<FormationIndex>>,
}

/// A job that this plan creates.
pub(super) struct NewJob {
    pub(super) job: JobUuid,
    pub(super) number: Option<u32>,
}

/// A job to be placed: one that is pending, or one that this plan creates.
pub(super) struct Candidate<'a> {
    pub(super) job: JobUuid,
    pub(super) number: Option<u32>,
    pub(super) avoid: &'a [flynn_types::id::HostId],
    /// The time from its first failed start to its last one.
    pub(super) failing_for: Duration,
    /// Why it was not placed before.
    pub(super) waiting: Option<&'a Reason>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(world: &'a World, now: Time) -> Self {
        let ids = world.ids;
        Self {
            world,
            now,
            actions: Vec::new(),
            ids,
            placer: None,
            claimed_volumes: HashSet::new(),
            claimed_numbers: HashMap::new(),
            reserved_hosts: BTreeSet::new(),
            moving: None,
        }
    }

    pub(super) fn placer(&mut self) -> &mut Placer {
        self.placer.get_or_insert_with(|| Placer::new(self.world, self.now))
    }

    /// Leaves the job pending. Adds an action only if the reason has changed.
    pub(super) fn wait(&mut self, candidate: &Candidate<'_>, reason: Reason) {
        if candidate.waiting != Some(&reason) {
            self.actions.push(Action::Wait { job: candidate.job, reason });
        }
    }

    /// Returns a pending job as a candidate, unless it must still wait.
    pub(super) fn candidate(&self, job: crate::world::JobIndex) -> Option<Candidate<'a>> {
        let job = &self.world.jobs[job];
        let due = matches!(job.phase, Phase::Pending { not_before } if not_before <= self.now);
        let failing_for = job.failure_times.map_or(Duration::ZERO, |(first, last)| last.since(first));
        due.then(|| Candidate {
            job: job.uuid,
            number: job.number,
            avoid: &job.avoid,
            failing_for,
            waiting: job.waiting.as_ref(),
        })
    }

    /// Returns the formations that have an extra job, which replaces one on a draining host.
    pub(super) fn moving(&mut self) -> &mut BTreeSet<FormationIndex> {
        self.moving.get_or_insert_with(|| {
            let world = self.world;
            let draining = world.hosts.iter().filter(|(_, host)| host.draining);
            let there = draining.flat_map(|(_, host)| &host.jobs).filter_map(|job| world.jobs[*job].formation);
            let more = |index: &FormationIndex| {
                let formation = &world.formations[*index];
                formation
                    .types
                    .iter()
                    .any(|kind| !kind.omni && kind.jobs.len() > world.effective_count(formation, kind))
            };
            there.collect::<BTreeSet<_>>().into_iter().filter(more).collect()
        })
    }
}
