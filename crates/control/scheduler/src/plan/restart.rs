//! Replaces jobs at a user's request. Where two jobs can run side by side, the old one stops after its replacement runs.

use super::draft::{Draft, NewJob};
use crate::world::{FormationIndex, JobIndex, TypeState};

impl Draft<'_> {
    /// Returns the job to restart next.
    pub(super) fn next_restart(&self, jobs: &[JobIndex]) -> Option<JobIndex> {
        jobs.iter().copied().find(|job| self.world.jobs[*job].restart_until.is_some_and(|until| self.now < until))
    }

    /// Stops a job whose replacement needs its volumes or its place on a host.
    pub(super) fn stop_for_restart(&mut self, jobs: &mut Vec<JobIndex>) {
        if let Some(old) = self.next_restart(jobs) {
            self.stop(old);
            jobs.retain(|job| *job != old);
        }
    }

    /// Creates an extra job that has the number of `old`.
    pub(super) fn create_replacement(&mut self, index: FormationIndex, kind: &TypeState, old: JobIndex) -> Vec<NewJob> {
        let others: Vec<_> = kind.jobs.iter().copied().filter(|job| *job != old).collect();
        self.create(index, kind, &others, 1)
    }
}
