//! Repeats the passes of all tasks.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::results::Results;
use crate::task::{Outcome, Task};

/// Owns the running tasks. Dropping it cancels them.
pub struct Driver(JoinSet<()>);

impl Driver {
    /// Starts the first pass of each task. No pass starts after `shutdown` is cancelled.
    pub fn start(tasks: Vec<Task>, results: &Results, shutdown: &CancellationToken) -> Self {
        let mut running = JoinSet::new();
        for task in tasks {
            running.spawn(repeat(task, results.clone(), shutdown.clone()));
        }
        Self(running)
    }

    /// Waits until all tasks have ended, which they do only at shutdown.
    pub async fn wait(mut self) {
        while self.0.join_next().await.is_some() {}
    }
}

async fn repeat(mut task: Task, results: Results, shutdown: CancellationToken) {
    while !shutdown.is_cancelled() {
        let delay = if task.finishes_at_shutdown {
            Some(run_pass(&mut task, &results).await)
        } else {
            shutdown.run_until_cancelled(run_pass(&mut task, &results)).await
        };
        let Some(delay) = delay else { return };

        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = wait_for_wakeup(&mut task) => {}
            () = shutdown.cancelled() => {}
        }
    }
}

/// Returns the time until the next pass.
async fn run_pass(task: &mut Task, results: &Results) -> Duration {
    // This pass sees everything that the wake-ups so far have announced.
    if let Some(wakeups) = &mut task.wakeups {
        wakeups.mark_unchanged();
    }
    results.record_start(task.name);

    let mut pass = pin!(AssertUnwindSafe(task.pass.run_boxed()).catch_unwind());
    let ended = match timeout(task.recovery_period, &mut pass).await {
        Ok(ended) => ended,
        Err(_) => {
            results.record_recovery(task.name);
            pass.await
        }
    };
    let result = ended.unwrap_or_else(|_| Err("the task has panicked: the controller's log has the reason".to_owned()));
    results.record_end(task.name, &result);

    match result {
        Ok(Outcome::Done | Outcome::RunsElsewhere) => task.interval,
        Ok(Outcome::RunAgainIn(delay)) => delay,
        Err(_) => task.retry_delay,
    }
}

/// Waits forever if nothing can wake the task.
async fn wait_for_wakeup(task: &mut Task) {
    if let Some(wakeups) = &mut task.wakeups
        && wakeups.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
