//! Keeps the jobs that share another app's volumes on those volumes.

use flynn_types::controller::Release;

use super::draft::{Candidate, Draft};
use crate::reason::Reason;
use crate::world::{HostIndex, JobIndex, TypeState};

impl Draft<'_> {
    pub(super) fn place_beside_owner(&mut self, release: &Release, kind: &TypeState, candidate: &Candidate<'_>) {
        if let Some(reason) = self.predecessor_reason(release) {
            return self.wait(candidate, reason);
        }
        match self.host_of_loan(release, kind) {
            Ok(host) => self.start(candidate, kind, host, Vec::new()),
            Err(reason) => self.wait(candidate, reason),
        }
    }

    /// As the owner of a volume does, a job waits until the job that it replaces has ended. The app may be a database.
    fn predecessor_reason(&self, release: &Release) -> Option<Reason> {
        let volumes = self.world.borrowed_volumes(release).ok()?;
        let volume = volumes.first()?;
        let mut jobs = self.world.host(&volume.host)?.jobs.iter().map(|index| &self.world.jobs[*index]);
        let stopping = jobs.find(|job| {
            job.app.as_str() == release.app_id && !job.phase.is_live() && job.borrowed_volumes.contains(&volume.id)
        })?;
        Some(Reason::VolumeInUse { volume: volume.id.clone(), job: stopping.uuid })
    }

    fn host_of_loan(&self, release: &Release, kind: &TypeState) -> Result<HostIndex, Reason> {
        // The job's own volumes could be on another host.
        if !kind.volumes.is_empty() {
            return Err(Reason::Unschedulable("it has both shared volumes and volumes of its own".to_owned()));
        }

        let volumes = self.world.borrowed_volumes(release)?;
        if let Some(moving) = volumes.iter().find(|volume| self.is_moving(volume)) {
            return Err(Reason::VolumeMoving { volume: moving.id.clone() });
        }
        let first = volumes.first().ok_or(Reason::NoHosts)?;
        match self.unfit_reason(&first.host, kind) {
            Some(why) => Err(Reason::VolumeHost { volume: first.id.clone(), host: first.host.to_string(), why }),
            None => Ok(self.world.host_ids[&first.host]),
        }
    }

    /// Stops the jobs whose volumes the owner no longer has, as after a restore. A drain stops the jobs by itself.
    pub(super) fn stop_on_replaced_volumes(&mut self, jobs: &mut Vec<JobIndex>) {
        let world = self.world;
        for index in std::mem::take(jobs) {
            let job = &world.jobs[index];
            let mut volumes = job.borrowed_volumes.iter().filter_map(|id| world.volumes.find(id));
            let is_outdated = volumes.any(|volume| !volume.is_reusable() || volume.number != Some(1));
            if is_outdated && job.phase.host().is_some() { self.stop(index) } else { jobs.push(index) }
        }
    }
}
