//! Pauses the jobs of a volume for its backup.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use flynn_types::error::with_causes;
use flynn_types::host::JobStatus;
use flynn_types::id::JobId;
use flynn_volume::VolumeUsers;

use super::Runner;

/// The job that owns a volume, and the one-off jobs that share it.
pub(crate) struct JobsOfVolume {
    runner: Arc<Runner>,
    volume: String,
}

impl JobsOfVolume {
    pub(crate) fn new(runner: &Arc<Runner>, volume: &str) -> Self {
        Self { runner: Arc::clone(runner), volume: volume.to_owned() }
    }

    /// Returns the jobs whose process has been started or is about to be, and whether each is still active.
    fn started_jobs(&self) -> Vec<(JobId, bool)> {
        let mut jobs = Vec::new();
        for (id, status) in self.runner.registry.jobs_of_volume(&self.volume) {
            // A job gets its handle just before its process starts, and is marked as running afterwards.
            if status != JobStatus::Starting || self.runner.handles.get(&id).is_some() {
                jobs.push((id, status.is_active()));
            }
        }
        jobs
    }

    fn run_dirs(&self, jobs: &[(JobId, bool)]) -> Vec<PathBuf> {
        jobs.iter().filter(|(_, is_active)| *is_active).map(|(id, _)| self.runner.run_dir(id)).collect()
    }
}

impl VolumeUsers for JobsOfVolume {
    fn processes(&self) -> Vec<u32> {
        let run_dirs = self.run_dirs(&self.started_jobs());
        run_dirs.iter().flat_map(|run_dir| self.runner.runtime.processes(run_dir)).collect()
    }

    fn while_paused(&self, work: &mut dyn FnMut(Instant)) -> Result<(), String> {
        let jobs = self.started_jobs();
        self.runner.runtime.while_paused(&self.run_dirs(&jobs), work).map_err(|err| with_causes(&err))?;

        // Ended jobs count too, because a one-off job can come and go within a pause.
        match self.started_jobs().into_iter().find(|(id, _)| jobs.iter().all(|(earlier, _)| earlier != id)) {
            Some((id, _)) => Err(format!("job {id} started on the volume during the pause")),
            None => Ok(()),
        }
    }
}

impl Runner {
    /// Resumes a job if a backup has paused it.
    pub(super) async fn end_pause(&self, id: &JobId) {
        let (runtime, run_dir) = (self.runtime.clone(), self.run_dir(id));
        let _ = flynn_tasks::blocking(move || runtime.end_pause(&run_dir)).await; // fails only during a shutdown
    }
}
