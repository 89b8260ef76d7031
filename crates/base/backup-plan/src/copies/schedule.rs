//! Starts each backup and interim copy, and ends the backups that another controller has left unfinished.

use std::io::Result;

use flynn_types::backup::BackupState;
use futures_util::FutureExt as _;
use tracing::info;

use super::effects::Cluster;
use super::interim::History;
use super::record::{INTERRUPTED, Record};
use super::run::{make, set_state};
use super::{due, expiry};

/// Returns whether it is worth taking the lock for [`work`].
pub async fn has_work(cluster: &impl Cluster) -> Result<bool> {
    let (records, is_due) = due::look(cluster).await?;
    if is_due || records.iter().any(|record| !record.backup.state.is_final()) {
        return Ok(true);
    }
    Ok(due_interim_copy(cluster, &records).await?.is_some())
}

/// Works until nothing is due. The caller has the lock of backups.
pub async fn work(cluster: &impl Cluster) -> Result<()> {
    loop {
        let (records, is_due) = due::look(cluster).await?;
        end_interrupted(cluster, &records).await?;
        expiry::delete_expired(cluster).boxed().await?;
        if let Some(history) = History::read(cluster, &records).await? {
            history.delete_expired(cluster).await?;
        }

        let record = match records.iter().find(|record| record.backup.state == BackupState::Waiting) {
            Some(waiting) => waiting.clone(),
            None if is_due => cluster.request_backup().await?,
            None => {
                let Some(history) = due_interim_copy(cluster, &records).await? else { return Ok(()) };
                history.make_copy(cluster).boxed().await?;
                continue;
            }
        };
        back_up(cluster, &record).await?;
    }
}

/// We hold the lock, so nobody works on these any more.
async fn end_interrupted(cluster: &impl Cluster, records: &[Record]) -> Result<()> {
    for Record { backup, archive_bytes, .. } in records {
        let state = match backup.state {
            BackupState::Writing if *archive_bytes == 0 => BackupState::Failed,
            BackupState::Writing | BackupState::Proving => BackupState::Unproven,
            _ => continue,
        };
        set_state(cluster, &backup.id, state, INTERRUPTED).await?;
    }
    cluster.end_unfinished_copies(INTERRUPTED).await
}

async fn back_up(cluster: &impl Cluster, record: &Record) -> Result<()> {
    // Only one controller gets past this, so no name has two writers.
    let id = &record.backup.id;
    set_state(cluster, id, BackupState::Writing, "").await?;

    let mut state = BackupState::Failed;
    let outcome = make(cluster, record, &mut state).boxed().await;
    let error = outcome.err().map(|err| err.to_string()).unwrap_or_default();
    info!(id, %state, error, "a backup has ended");
    set_state(cluster, id, state, &error).await?;

    if !record.options.without_volumes {
        cluster.advance_schedule().await?;
    }
    Ok(())
}

/// Returns the history if the platform has changes that should be saved now.
async fn due_interim_copy(cluster: &impl Cluster, records: &[Record]) -> Result<Option<History>> {
    let Some(history) = History::read(cluster, records).await? else { return Ok(None) };
    let is_due = history.is_due(cluster).await?;
    Ok(is_due.then_some(history))
}
