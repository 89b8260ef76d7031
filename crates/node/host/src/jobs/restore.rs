//! Restores the previous daemon's jobs at startup.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use flynn_container::Reconnect;
use flynn_logmux::JobLog;
use flynn_tasks::Backoff;
use flynn_types::error::with_causes;
use flynn_types::host::{ActiveJob, JobStatus};
use flynn_types::id::{HostId, JobId};
use flynn_types::init::ExitRecord;
use tokio::sync::watch;
use tracing::{info, warn};

use super::cleanup::{RETRY_DELAY, wait_until_logged};
use super::registry::RecordError;
use super::runner::{JobHandle, Runner};

/// Reconnects that run at once.
const CONCURRENCY: usize = 16;

impl Runner {
    /// Reconnects to the containers of the recorded jobs and removes orphaned resources. Lost jobs are marked as
    /// failed; those with `resurrect` restart as copies.
    pub(crate) async fn restore(self: &Arc<Self>, host: &HostId, resurrect: bool) {
        let recorded = self.registry.list(false);
        // Do this before any job is resurrected, because the new job's resources would look orphaned.
        self.remove_orphans(recorded.keys().cloned().collect()).await;
        let mut tasks = tokio::task::JoinSet::new();
        for (id, job) in recorded {
            if tasks.len() >= CONCURRENCY {
                tasks.join_next().await;
            }
            let runner = Arc::clone(self);
            let host = host.clone();
            tasks.spawn(async move { runner.restore_job(&host, id, job, resurrect).await });
        }
        while tasks.join_next().await.is_some() {}
    }

    async fn restore_job(self: &Arc<Self>, host: &HostId, id: JobId, job: ActiveJob, resurrect: bool) {
        if !job.status.is_active() {
            if self.run_dir(&id).exists() {
                let runner = Arc::clone(self);
                let finish = async move { runner.resume_cleanup(&id).await };
                self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(finish));
            }
            return;
        }
        self.reserve_address(&id, &job);
        match self.runtime.reconnect(&self.run_dir(&id)).await {
            Reconnect::Running(container) => {
                info!(job_id = %id, pid = container.pid(), "job is still running");
                self.adopt(id, container);
            }
            Reconnect::Ended(record, container) => {
                info!(job_id = %id, "job exited while the daemon was down");
                let log = self.follow_ended_log(&id, &job, &record);
                if let Some(container) = container {
                    self.handles.insert(&id, JobHandle { container, log: log.clone() });
                }
                self.record_exit(&id, &record, job.pid.unwrap_or_default());
                let runner = Arc::clone(self);
                let end = async move {
                    wait_until_logged(&id, log.as_deref()).await;
                    runner.clean_up(&id).await;
                };
                self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(end));
            }
            Reconnect::Lost if job.status == JobStatus::Starting => {
                info!(job_id = %id, "job was accepted but not started, starting it");
                let runner = Arc::clone(self);
                // Remove any partly built container first. It may even have run, if the host went down before that was
                // recorded.
                let start = async move {
                    runner.release(&id).await;
                    let info = runner.log_info(&id, &job);
                    while let Err(err) = runner.logs.reset_job(&info).await {
                        warn!(job_id = %id, err = with_causes(&err), "cannot reset the job's log for a restart, retrying");
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    runner.spawn(id, None);
                };
                self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(start));
            }
            Reconnect::Lost => {
                warn!(job_id = %id, "the job's container is gone");
                if job.force_stop {
                    self.registry.mark_exited(&id, 0, None, Utc::now());
                } else {
                    self.registry
                        .mark_failed(&id, "failed to connect to container: it ended together with its host".into());
                }
                let runner = Arc::clone(self);
                let host = host.clone();
                let end = async move {
                    // Add the copy first, so that the cleanup does not destroy the volumes that it takes over.
                    if resurrect && job.job.resurrect && !job.force_stop {
                        runner.resurrect(&host, &id, &job).await;
                    }
                    runner.clean_up(&id).await;
                };
                self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(end));
            }
        }
    }

    /// Follows the output that a monitor left behind.
    pub(super) fn follow_ended_log(&self, id: &JobId, job: &ActiveJob, record: &ExitRecord) -> Option<Arc<JobLog>> {
        let config = &job.job.config;
        if config.disable_log || config.tty {
            return None;
        }
        let (_, progress) = watch::channel(record.spool);
        Some(Arc::new(self.logs.follow_job(self.log_info(id, job), progress)))
    }

    fn reserve_address(&self, id: &JobId, job: &ActiveJob) {
        if let Ok(ip) = job.internal_ip.parse()
            && let Some(network) = self.network.borrow().as_ref()
        {
            network.reserve(id, ip);
        }
    }

    /// Starts a copy of a lost job under a new id, with the same volumes.
    async fn resurrect(self: &Arc<Self>, host: &HostId, lost: &JobId, job: &ActiveJob) {
        let id = JobId::new(host, uuid::Uuid::new_v4());
        let copy = job.again(&id);
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
        loop {
            match self.registry.add(&id, copy.clone()).await {
                Ok(()) => {
                    info!(%lost, job_id = %id, "job is resurrected");
                    return self.spawn(id, None);
                }
                Err(err @ RecordError::Refused(_)) => {
                    return warn!(%lost, err = with_causes(&err), "job cannot be resurrected");
                }
                Err(err @ RecordError::Store(_)) => {
                    warn!(%lost, err = with_causes(&err), "job cannot be resurrected yet");
                    tokio::time::sleep(backoff.pause()).await;
                }
            }
        }
    }

    /// Removes interfaces, mounts, run directories and containers that belong to no recorded job. Call before jobs are
    /// started. Containers, which may take long to die, are removed in the background.
    async fn remove_orphans(self: &Arc<Self>, recorded: BTreeSet<JobId>) {
        let network = self.network.borrow().clone();
        if let Some(network) = network {
            network.remove_leftovers(&recorded).await;
        }
        let jobs: Vec<JobId> = recorded.iter().cloned().collect();
        if let Err(err) = self.volumes.clean_leftovers(&jobs).await {
            warn!(err = with_causes(&err), "cannot remove leftover root file systems");
        }
        let runner = Arc::clone(self);
        let directory = self.config.run_root.join("container");
        let found = flynn_tasks::blocking(move || {
            let names = std::fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
            let names = names.filter_map(|name| name.into_string().ok());
            names.chain(runner.runtime.leftovers()).filter_map(|name| name.parse().ok()).collect::<BTreeSet<JobId>>()
        });
        let found = found.await.unwrap_or_default();
        for id in found.difference(&recorded) {
            info!(job_id = %id, "removing the leftovers of an unknown job");
            let runner = Arc::clone(self);
            let id = id.clone();
            let release = async move { runner.release(&id).await };
            self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(release));
        }
    }
}
