//! The background tasks.

use std::time::Duration;

use flynn_background::Task;
use flynn_core::ApiState;

use crate::{audit, log_archive, log_index, replay_proof, schedule};

/// Notices the times of the schedule, and the requests that another controller has received.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// Archiving has no end, and a backup may take hours. Either counts as working again once it has lasted for this long.
const RECOVERY_PERIOD: Duration = Duration::from_secs(300);
/// Each pass lists the whole destination.
const AUDIT_INTERVAL: Duration = Duration::from_secs(6 * 3600);

pub fn tasks(api: &ApiState) -> Vec<Task> {
    let backups = Task::new("backups", POLL_INTERVAL, api.clone(), schedule::pass);
    let logs = Task::new("log-archive", POLL_INTERVAL, api.clone(), log_archive::run);
    let index = Task::new("log-index", POLL_INTERVAL, api.clone(), log_index::run);
    let proofs = Task::new("replay-proofs", POLL_INTERVAL, api.clone(), replay_proof::pass);
    let [backups, logs, index, proofs] =
        [backups, logs, index, proofs].map(|task| task.recovered_after(RECOVERY_PERIOD).woken_by(&api.wakeups.backups));

    let audit = Task::new("backup-audit", AUDIT_INTERVAL, api.clone(), audit::pass).retry_after(POLL_INTERVAL);
    vec![backups, logs, index, proofs, audit]
}
