//! Reports a build's output and outcome to the controller, where anyone with the right can follow it.

use std::time::Duration;

use flynn_controller_client::Client;
use flynn_types::error::with_causes;
use flynn_types::source::{BuildProgress, BuildState};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::error::ReceiveError;
use crate::progress_output::Output;

const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A silent build reports too, to show that it is alive and to learn whether it was cancelled.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Outlasts a failover of the controller's database.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `work` and reports on it. Cancels `cancelled` when somebody asks the controller to.
pub(crate) async fn report_while(
    controller: &Client,
    build_id: &str,
    out: &Output,
    cancelled: &CancellationToken,
    work: impl Future<Output = Result<(), ReceiveError>>,
) -> Result<(), ReceiveError> {
    let mut reporter = Reporter { controller, build_id, cancelled, number: 0, unconfirmed: None };
    let result = tokio::select! {
        result = work => result,
        never = reporter.follow(out) => match never {},
    };

    let mut last = BuildProgress { state: BuildState::Succeeded, ..out.take_progress() };
    if let Err(err) = &result {
        last.state = if cancelled.is_cancelled() { BuildState::Cancelled } else { BuildState::Failed };
        last.error = format!("{:.4000}", with_causes(err).replace('\0', ""));
    }
    if tokio::time::timeout(LAST_REPORT_TIMEOUT, reporter.send(last)).await.is_err() {
        warn!(build_id, "cannot report the end of a build");
    }
    result
}

struct Reporter<'a> {
    controller: &'a Client,
    build_id: &'a str,
    cancelled: &'a CancellationToken,
    number: i64,
    /// The end of the build may interrupt a report.
    unconfirmed: Option<BuildProgress>,
}

impl Reporter<'_> {
    async fn follow(&mut self, out: &Output) -> std::convert::Infallible {
        let mut reported_at = Instant::now();
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let progress = BuildProgress { state: BuildState::Running, ..out.take_progress() };
            if !progress.output.is_empty() || reported_at.elapsed() >= HEARTBEAT_INTERVAL {
                self.send(progress).await;
                reported_at = Instant::now();
            }
        }
    }

    async fn send(&mut self, progress: BuildProgress) {
        self.confirm().await;
        self.number += 1;
        self.unconfirmed = Some(BuildProgress { number: self.number, ..progress });
        self.confirm().await;
    }

    async fn confirm(&mut self) {
        while let Some(progress) = &self.unconfirmed {
            match self.controller.report_build(self.build_id, progress).await {
                Ok(true) => self.cancelled.cancel(),
                Ok(false) => {}
                Err(err) if err.is_retryable() => {
                    tokio::time::sleep(REPORT_INTERVAL).await;
                    continue;
                }
                Err(err) => warn!(%err, build_id = self.build_id, "the controller refuses the report on a build"),
            }
            self.unconfirmed = None;
        }
    }
}
