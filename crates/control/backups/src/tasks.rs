//! The two background tasks.

use std::time::Duration;

use flynn_background::Task;
use flynn_core::ApiState;

use crate::{log_archive, schedule};

/// Notices the times of the schedule, and the requests that another controller has received.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// Archiving has no end, so it counts as working again once it has lasted for ten pieces of the logs.
const RECOVERY_PERIOD: Duration = Duration::from_secs(300);

pub fn tasks(api: &ApiState) -> Vec<Task> {
    let backups = Task::new("backups", POLL_INTERVAL, api.clone(), schedule::pass);
    let logs = Task::new("log-archive", POLL_INTERVAL, api.clone(), log_archive::run).recovered_after(RECOVERY_PERIOD);
    [backups, logs].map(|task| task.woken_by(&api.wakeups.backups)).into()
}
