//! The job that a host is asked to run.

use flynn_types::controller::{JobTemplate, SHARES_VOLUMES, number_job};
use flynn_types::host::{Job as HostJob, VolumeBinding};
use flynn_types::id::{HostId, JobUuid};

use crate::world::World;
use crate::world::loan::BORROWED_IDS;

impl World {
    /// Returns the job to send to `host`, or `None` if its formation or process type is unknown.
    pub fn host_job_spec(&self, uuid: JobUuid, host: &HostId) -> Option<HostJob> {
        let job = self.job(uuid)?;
        let spec = self.formations.find(job.formation?)?.spec.as_ref()?;
        let volume = |volume: &crate::world::Mount| VolumeBinding {
            target: volume.path.clone(),
            volume: volume.id.clone(),
            writeable: true,
            delete_on_stop: volume.delete_on_stop,
        };
        let volumes = job.volumes.iter().map(volume).collect();
        let mut host_job =
            JobTemplate { app: &spec.app, release: &spec.release, artifacts: &spec.artifacts, kind: &job.kind }
                .at(host, uuid.0, volumes)?;
        if let Some(number) = job.number {
            number_job(&mut host_job, &spec.release, number);
        }

        for id in &job.borrowed_volumes {
            let target = self.volumes.find(id)?.path.clone();
            host_job.config.volumes.push(VolumeBinding {
                target,
                volume: id.clone(),
                writeable: true,
                delete_on_stop: false,
            });
        }
        if !job.borrowed_volumes.is_empty() {
            host_job
                .metadata
                .extend([SHARES_VOLUMES, BORROWED_IDS].map(|key| (key.to_owned(), job.borrowed_volumes.join(" "))));
        }
        Some(host_job)
    }
}
