//! Releases a job's resources. Every step is idempotent.

use std::sync::Arc;
use std::time::Duration;

use flynn_container::Reconnect;
use flynn_logmux::JobLog;
use flynn_types::error::with_causes;
use flynn_types::host::ActiveJob;
use flynn_types::id::JobId;
use tracing::warn;

use super::runner::{JobHandle, Runner, remove_tree};

/// How long the end of a job's output may take to reach its log, for example while the disk is full.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay between attempts to persist a job's exit or to release a busy resource.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRIES: u32 = 20;

/// Waits until an ended job's output is in its log, for a limited time.
pub(super) async fn wait_until_logged(id: &JobId, log: Option<&JobLog>) {
    if let Some(log) = log
        && tokio::time::timeout(LOG_FLUSH_TIMEOUT, log.wait_until_finished()).await.is_err()
    {
        warn!(job_id = %id, "the job's last output could not be logged in time and is dropped");
    }
}

impl Runner {
    /// Releases the address, file systems, volumes and processes of an ended job, then publishes the `cleanup` event.
    /// First waits until a resumable client has received the remaining output or has timed out.
    ///
    /// The run directory is removed last: as long as it exists, a restarted daemon does all of this again.
    pub(super) async fn clean_up(&self, id: &JobId) {
        let handle = self.handles.get(id);
        wait_until_logged(id, handle.as_ref().and_then(|handle| handle.log.as_deref())).await;
        self.wait_until_persisted().await;
        if let Some(handle) = handle {
            let has_client = self.registry.get(id).is_some_and(|job| job.job.config.client_absence.is_some());
            if has_client {
                handle.container.release_after_client().await;
            } else {
                handle.container.release().await;
            }
        }
        self.release(id).await;
        self.handles.remove(id);
        self.attach_gate.close(id);
        self.registry.mark_cleaned_up(id);
    }

    /// Waits until all job state is on disk. An exit must be stored before its monitor is released.
    pub(super) async fn wait_until_persisted(&self) {
        while let Err(err) = self.registry.persister().wait_until_synced().await {
            warn!(err = with_causes(err.as_ref()), "cannot save the job's exit, retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Removes a job's container, network, root file system, temporary volumes and run directory.
    pub(super) async fn release(&self, id: &JobId) {
        let run_dir = self.run_dir(id);
        self.runtime.destroy(&run_dir).await;
        let netns = run_dir.join(flynn_types::init::files::NETNS);
        let network = self.network.borrow().clone();
        match network {
            Some(network) => {
                network.detach(id, &netns).await;
                network.release(id);
            }
            // Removing the namespace also removes its interface.
            None => {
                let _ = rustix::mount::unmount(&netns, rustix::mount::UnmountFlags::DETACH); // it may not be mounted
            }
        }
        self.retry("root file system", || self.volumes.release_rootfs(id)).await;
        if let Some(job) = self.registry.find(id).await {
            self.destroy_temporary_volumes(&job).await;
        }
        self.retry("run directory", || {
            let run_dir = run_dir.clone();
            async move { flynn_tasks::blocking(move || remove_tree(&run_dir)).await.unwrap_or(Ok(())) }
        })
        .await;
    }

    async fn destroy_temporary_volumes(&self, job: &ActiveJob) {
        for binding in job.job.config.volumes.iter().filter(|binding| binding.delete_on_stop) {
            // A later job, such as a resurrected copy, may use the volume now.
            let free = self.registry.user_of_volume(&binding.volume).is_none();
            if free && self.volumes.get(&binding.volume).is_some() {
                self.retry("volume", || self.volumes.destroy(&binding.volume)).await;
            }
        }
    }

    async fn retry<E: std::error::Error, F: Future<Output = Result<(), E>>>(
        &self,
        resource: &str,
        mut action: impl FnMut() -> F,
    ) {
        for attempt in 1..=RETRIES {
            match action().await {
                Ok(()) => return,
                Err(err) if attempt == RETRIES => {
                    warn!(resource, err = with_causes(&err), "cannot release a resource of the job, leaving it behind")
                }
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Completes a cleanup that the previous daemon did not finish: logs the remaining output, then releases the
    /// resources.
    pub(super) async fn resume_cleanup(self: &Arc<Self>, id: &JobId) {
        if let (Some(job), Reconnect::Ended(record, container)) =
            (self.registry.get(id), self.runtime.reconnect(&self.run_dir(id)).await)
        {
            let log = self.follow_ended_log(id, &job, &record);
            if let Some(container) = container {
                self.handles.insert(id, JobHandle { container, log: log.clone() });
            }
            wait_until_logged(id, log.as_deref()).await;
        }
        self.clean_up(id).await;
    }
}
