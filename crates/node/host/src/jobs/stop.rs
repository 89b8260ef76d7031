//! Stopping a job.

use std::sync::Arc;
use std::time::Duration;

use flynn_container::CallError;
use flynn_types::error::with_causes;
use flynn_types::host::JobStatus;
use flynn_types::id::JobId;
use tracing::warn;

use super::runner::{JobHandle, Runner, wait_for_exit};
use super::{StopError, StopTarget};

/// Default time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a killed job may take to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// The allowed range of a job's `stop_timeout`.
const STOP_TIMEOUT_RANGE: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);

/// Why a request about a running job failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlError {
    #[error(transparent)]
    State(#[from] StopError),
    #[error("unknown container")]
    NoContainer,
    #[error("{0}")]
    Call(String),
}

impl From<CallError> for ControlError {
    fn from(err: CallError) -> Self {
        match err {
            CallError::Disconnected => Self::NoContainer, // it ended just now
            err @ (CallError::Timeout | CallError::Refused(_)) => Self::Call(with_causes(&err)),
        }
    }
}

impl Runner {
    /// Stops a job. A starting job is marked and stops as soon as possible. For a running job, this waits until it
    /// exits or is killed after its stop timeout.
    pub(crate) async fn stop(self: &Arc<Self>, id: &JobId) -> Result<(), ControlError> {
        let target = match self.registry.request_stop(id) {
            // The job ended so long ago that it is no longer listed.
            Err(StopError::Unknown) if self.registry.find(id).await.is_some() => {
                return Err(StopError::AlreadyStopped.into());
            }
            target => target?,
        };
        match target {
            // The job's task sees `force_stop` at the latest when the job is running.
            StopTarget::Starting => self.handles.cancel_start(id),
            StopTarget::Running => {
                if let Some(handle) = self.handles.get(id) {
                    self.stop_container(id, &handle).await;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn stop_container(self: &Arc<Self>, id: &JobId, handle: &JobHandle) {
        let timeout = self
            .registry
            .get(id)
            .and_then(|job| super::prepare::stop_timeout(&job.job.config))
            .map_or(STOP_TIMEOUT, |requested| requested.clamp(*STOP_TIMEOUT_RANGE.start(), *STOP_TIMEOUT_RANGE.end()));
        // A pause must not use up the time that the job has for its shutdown.
        self.end_pause(id).await;
        let mut exit = handle.container.exit();
        let ended = async {
            // Init may have exited meanwhile. The job's task records the exit.
            if let Err(err) = handle.container.stop().await {
                tracing::debug!(job_id = %id, err = &err as &dyn std::error::Error, "stop request went unanswered");
            }
            wait_for_exit(&mut exit).await
        };
        if tokio::time::timeout(timeout, ended).await.is_ok() {
            return;
        }
        warn!(job_id = %id, ?timeout, "job ignored SIGTERM, killing it");
        if let Err(err) = handle.container.kill().await {
            warn!(job_id = %id, err = &err as &dyn std::error::Error, "job cannot be killed through its init");
        }
        // Wait in the background, so that neither the caller nor the job's task is blocked.
        let runner = Arc::clone(self);
        let run_dir = self.run_dir(id);
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            if tokio::time::timeout(KILL_TIMEOUT, wait_for_exit(&mut exit)).await.is_err() {
                warn!(run_dir = %run_dir.display(), "killed job did not exit, killing all of its processes");
                runner.runtime.destroy(&run_dir).await;
            }
        }));
    }

    pub(crate) async fn container_of(&self, id: &JobId) -> Result<JobHandle, ControlError> {
        let job = self.registry.find(id).await.ok_or(StopError::Unknown)?;
        let is_running = job.status == JobStatus::Running;
        self.handles.get(id).filter(|_| is_running).ok_or(ControlError::NoContainer)
    }

    /// Sends a signal to the job's main process.
    pub(crate) async fn signal(&self, id: &JobId, signal: i32) -> Result<(), ControlError> {
        let handle = self.container_of(id).await?;
        handle.container.signal(signal).await.map_err(ControlError::from)
    }

    /// Deregisters the job's services. The job keeps running.
    pub(crate) async fn deregister(&self, id: &JobId) -> Result<(), ControlError> {
        let handle = self.container_of(id).await?;
        handle.container.deregister().await.map_err(ControlError::from)
    }
}
