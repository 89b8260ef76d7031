//! The background tasks.

use std::time::Duration;

use flynn_background::{Outcome, Task};
use flynn_backup_plan::copies::{audit, schedule};
use flynn_core::ApiState;
use flynn_store::Result;
use futures_util::FutureExt as _;

use crate::driver::CopyDriver;
use crate::exclusive::exclusively;
use crate::{copies, log_archive, log_index, replay_proof};

/// Notices the times of the schedule, and the requests that another controller has received.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// Archiving has no end, and a backup may take hours. Either counts as working again once it has lasted for this long.
const RECOVERY_PERIOD: Duration = Duration::from_secs(300);
/// Each pass lists the whole destination.
const AUDIT_INTERVAL: Duration = Duration::from_secs(6 * 3600);

pub fn tasks(api: &ApiState) -> Vec<Task> {
    let backups = Task::new("backups", POLL_INTERVAL, api.clone(), make_backups);
    let logs = Task::new("log-archive", POLL_INTERVAL, api.clone(), log_archive::run);
    let index = Task::new("log-index", POLL_INTERVAL, api.clone(), log_index::run);
    let proofs = Task::new("replay-proofs", POLL_INTERVAL, api.clone(), replay_proof::pass);
    let [backups, logs, index, proofs] =
        [backups, logs, index, proofs].map(|task| task.recovered_after(RECOVERY_PERIOD).woken_by(&api.wakeups.backups));

    let audit = Task::new("backup-audit", AUDIT_INTERVAL, api.clone(), check_files).retry_after(POLL_INTERVAL);
    vec![backups, logs, index, proofs, audit]
}

async fn make_backups(api: ApiState) -> Result<Outcome> {
    let driver = CopyDriver { api: api.clone() };
    if !schedule::has_work(&driver).boxed().await? {
        return Ok(Outcome::Done);
    }
    exclusively(&api, "backups", async { Ok(schedule::work(&driver).boxed().await?) }).await
}

async fn check_files(api: ApiState) -> Result<Outcome> {
    // The records of a restored cluster are still those of the old one.
    let copies = copies::list(&mut *api.sql().await?, None).await?;
    if !copies.is_empty() && flynn_instances::is_bootstrapped(&api).await? {
        audit::check_files(&CopyDriver { api }).boxed().await?;
    }
    Ok(Outcome::Done)
}
