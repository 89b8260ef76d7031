//! The time that a team's build may take, together with its release command and its postdeploy script.

use std::time::Duration;

use flynn_controller_client::Client;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::{ReceiveError, controller_error};

/// Stands for no limit.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeLimit {
    pub(crate) deadline: Instant,
    minutes: u64,
}

impl TimeLimit {
    pub(crate) async fn start(controller: &Client, app_id: &str) -> Result<Self, ReceiveError> {
        let minutes = controller.build_time_limit(app_id).await.map_err(controller_error("read the team's limits"))?;
        Ok(Self::of(minutes))
    }

    fn of(minutes: Option<u32>) -> Self {
        let time = minutes.map(|minutes| Duration::from_secs(u64::from(minutes) * 60));
        let time = time.unwrap_or(LONGEST_TIMEOUT).min(LONGEST_TIMEOUT);
        Self { deadline: Instant::now() + time, minutes: time.as_secs() / 60 }
    }

    pub(crate) fn error(self) -> ReceiveError {
        ReceiveError::TimeLimit(self.minutes)
    }

    /// Runs `work`, which ends when `stopped` is cancelled, and cancels that at the deadline.
    pub(crate) async fn enforce<T>(
        self,
        stopped: &CancellationToken,
        work: impl Future<Output = Result<T, ReceiveError>>,
    ) -> Result<T, ReceiveError> {
        let mut work = Box::pin(work);
        if let Ok(result) = tokio::time::timeout_at(self.deadline, &mut work).await {
            return result;
        }

        // The work still has to end its jobs and to remove its files.
        stopped.cancel();
        drop(work.await);
        Err(self.error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_build_that_hangs_is_stopped_at_the_limit_of_its_team() {
        let stopped = CancellationToken::new();
        let limit = TimeLimit { deadline: Instant::now() + Duration::from_millis(10), ..TimeLimit::of(Some(30)) };
        let hanging = async {
            stopped.cancelled().await;
            Result::<(), _>::Err(ReceiveError::Cancelled)
        };

        let err = limit.enforce(&stopped, hanging).await.unwrap_err();

        assert!(matches!(err, ReceiveError::TimeLimit(30)), "{err}");
    }
}
