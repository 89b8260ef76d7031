//! Moves jobs off draining hosts, a few at a time. A job is stopped only after its replacement runs.

use super::draft::{Draft, NewJob};
use crate::world::{Formation, FormationIndex, JobIndex, Phase, TypeState};

/// The maximum number of formations that move a job at the same time.
const MAX_CONCURRENT_MOVES: usize = 5;

impl Draft<'_> {
    /// Jobs on draining hosts that can be replaced elsewhere: not those with data there, nor members of database
    /// clusters.
    pub(super) fn evictable(&self, formation: &Formation, kind: &TypeState, jobs: &[JobIndex]) -> Vec<JobIndex> {
        let world = self.world;
        let drains = |job: &&JobIndex| {
            let host = world.jobs[**job].phase.host().map(|host| &world.hosts[host]);
            host.is_some_and(|host| host.draining && !host.shutting_down && host.is_healthy())
        };
        if kind.keeps_data() || formation.borrows_volumes() || formation.is_database(&kind.name) {
            return Vec::new();
        }
        jobs.iter().filter(drains).copied().collect()
    }

    /// Plans the next step of a move. Returns the replacement job if this step creates it.
    pub(super) fn move_one(
        &mut self,
        index: FormationIndex,
        kind: &TypeState,
        desired: usize,
        jobs: &mut Vec<JobIndex>,
        evictable: &[JobIndex],
    ) -> Vec<NewJob> {
        let surplus = jobs.len().saturating_sub(desired + 1);
        self.stop_surplus(jobs, surplus);
        if jobs.len() > desired {
            self.evict_one(desired, jobs, evictable);
            return Vec::new();
        }
        if jobs.len() < desired || self.moving().contains(&index) || self.moving().len() >= MAX_CONCURRENT_MOVES {
            return Vec::new();
        }
        if self.best_host(kind, &[]).is_none() {
            return Vec::new(); // the job stays until another host can take it
        }
        self.moving().insert(index);
        self.create_replacement(index, kind, evictable[0])
    }

    /// Stops one of the `evictable` jobs once enough others run.
    pub(super) fn evict_one(&mut self, desired: usize, jobs: &mut Vec<JobIndex>, evictable: &[JobIndex]) {
        let runs = |job: &JobIndex| matches!(self.world.jobs[*job].phase, Phase::Running { .. });
        let present = evictable.iter().filter(|job| jobs.contains(job));
        let Some(victim) = present.min_by_key(|job| runs(job)).copied() else { return };
        let others = jobs.iter().filter(|job| **job != victim && runs(job)).count();
        if others >= desired {
            self.stop(victim);
            jobs.retain(|job| *job != victim);
        }
    }
}
