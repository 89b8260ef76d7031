//! Decides whether a backup is due.

use std::io::Result;

use chrono::TimeDelta;
use flynn_types::backup::BackupState;

use super::effects::Cluster;
use super::record::Record;

/// A backup or a copy that is not good is tried once more, this long after its start.
const RETRY_DELAY: TimeDelta = TimeDelta::minutes(15);

/// Returns all backups, and whether the schedule asks for a new one.
pub(super) async fn look(cluster: &impl Cluster) -> Result<(Vec<Record>, bool)> {
    let next = cluster.next_scheduled_time().await?;
    let records = cluster.backups().await?;
    let Some(next) = next else { return Ok((records, false)) };

    let failures =
        records.iter().take_while(|it| it.backup.state.is_final() && it.backup.state != BackupState::Good).count();
    let is_retry_due = match records.first().map(|last| &last.backup) {
        Some(last) if last.state.is_final() && last.created_at.0 < Some(cluster.now() - RETRY_DELAY) => {
            // An item that stays broken must not double the work of every night.
            failures == 1 || cluster.has_new_failure(&last.id).await?
        }
        _ => false,
    };
    Ok((records, is_retry_due || next <= cluster.now()))
}

/// Returns whether a backup should start now.
pub(super) async fn is_backup_waiting(cluster: &impl Cluster) -> Result<bool> {
    let (records, is_due) = look(cluster).await?;
    Ok(is_due || records.iter().any(|record| record.backup.state == BackupState::Waiting))
}
