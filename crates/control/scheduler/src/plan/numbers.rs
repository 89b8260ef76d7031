//! The numbers of jobs, as in `web.2`, and the volumes that belong to those numbers.
//!
//! A volume belongs to an app, a process type, a path and a number, whatever the release. A job waits for the volumes of its
//! number, and gets empty ones only if there are none. In a deployment, the new release therefore asks for the lowest numbers
//! first, and the old release gives them up in the same order.

use std::collections::HashSet;

use super::draft::Draft;
use crate::world::{Formation, Job, JobIndex, Phase, TypeState, Volume};

/// Hands out the numbers that no job of a type has.
pub(super) struct FreeNumbers {
    taken: HashSet<u32>,
    lowest: u32,
    /// A replacement does not inherit a higher number than this.
    highest: u32,
}

impl FreeNumbers {
    /// Returns the number of the job's predecessor if possible, and otherwise the lowest free number.
    pub(super) fn take(&mut self, inherited: Option<u32>) -> u32 {
        if let Some(number) = inherited.filter(|number| *number <= self.highest)
            && self.taken.insert(number)
        {
            return number;
        }
        while !self.taken.insert(self.lowest) {
            self.lowest += 1;
        }
        self.lowest
    }
}

impl<'a> Draft<'a> {
    /// Returns the numbers that `jobs` leave free, or `None` if the type has no numbers.
    pub(super) fn free_numbers(
        &self,
        formation: &Formation,
        kind: &TypeState,
        jobs: &[JobIndex],
    ) -> Option<FreeNumbers> {
        formation.has_numbers(kind).then(|| FreeNumbers {
            taken: jobs.iter().filter_map(|job| self.number_of(&self.world.jobs[*job])).collect(),
            lowest: 1,
            highest: self.highest_number(formation, kind),
        })
    }

    /// A job that an earlier version started goes by the number of its volumes.
    pub(super) fn number_of(&self, job: &'a Job) -> Option<u32> {
        job.number.or_else(|| self.volumes_of(job).find_map(|volume| volume.number))
    }

    /// Stops the jobs of a type with numbered volumes until at most `desired` remain, each with the data of its own number.
    pub(super) fn stop_by_number(
        &mut self,
        formation: &Formation,
        kind: &TypeState,
        jobs: &mut Vec<JobIndex>,
        desired: usize,
    ) {
        let world = self.world;
        let valid = 1..=self.highest_number(formation, kind);

        // A lost host may return with a job whose replacement still waits for the volume. The job with the data stays.
        jobs.sort_by_key(|index| {
            let job = &world.jobs[*index];
            let is_retired = self.volumes_of(job).any(|volume| volume.decommissioned_at.is_some());
            (self.number_of(job), is_retired, matches!(job.phase, Phase::Pending { .. }))
        });
        let mut seen = HashSet::new();
        for index in std::mem::take(jobs) {
            let job = &world.jobs[index];
            let stays = self.number_of(job).is_none_or(|number| {
                // A user may have attached another volume in the meantime.
                let has_own_volumes = self.volumes_of(job).all(|volume| volume.number.is_none_or(|its| its == number));
                valid.contains(&number) && has_own_volumes && seen.insert(number)
            });
            if stays { jobs.push(index) } else { self.stop(index) }
        }

        // Only a release that is being replaced has a surplus now. Its successor waits for the lowest numbers.
        let surplus = jobs.len().saturating_sub(desired);
        for index in jobs.drain(..surplus) {
            self.stop(index);
        }
    }

    /// The releases of an app share the numbers of a type while one replaces the other.
    fn highest_number(&self, formation: &Formation, kind: &TypeState) -> u32 {
        if kind.omni {
            return u32::MAX;
        }
        let world = self.world;
        let mut total = 0;
        for release in world.apps.get(&formation.key.app).into_iter().flatten() {
            let release = &world.formations[*release];
            total += release.kind(&kind.name).map_or(0, |its| world.guarded_count(release, its));
        }
        u32::try_from(total).unwrap_or(u32::MAX)
    }

    fn volumes_of(&self, job: &'a Job) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let volumes = &self.world.volumes;
        job.volumes.iter().filter_map(|mount| volumes.find(&mount.id))
    }
}
