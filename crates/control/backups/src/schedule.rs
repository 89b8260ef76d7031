//! Decides when a backup or an interim copy is due, and ends the backups that another controller has left unfinished.

use chrono::{DateTime, TimeDelta, Utc};
use flynn_background::Outcome;
use flynn_core::ApiState;
use flynn_core::schedule_times::Times;
use flynn_store::{Result, invalid};
use flynn_types::backup::{BackupOptions, BackupSettings, BackupState, SCHEDULE_OFF};
use flynn_types::controller::Schedule;
use tracing::info;

use crate::exclusive::exclusively;
use crate::queries::{self, Record};
use crate::run::{make, set_state};
use crate::{copies, expiry, interim};

const INTERRUPTED: &str = "a failover or a restart of the controller interrupted it";
/// A backup or a copy that is not good is tried once more, this long after its start.
const RETRY_DELAY: TimeDelta = TimeDelta::minutes(15);

/// Returns `None` if backups are off.
pub(crate) fn next_time(settings: &BackupSettings, after: DateTime<Utc>) -> Result<Option<DateTime<Utc>>> {
    if settings.schedule == SCHEDULE_OFF {
        return Ok(None);
    }
    let schedule = Schedule {
        expression: settings.schedule.clone(),
        time_zone: settings.time_zone.clone(),
        ..Schedule::default()
    };
    let next = Times::of(&schedule)?.next_after(after);
    next.map(Some).ok_or_else(|| invalid("", format!("the time {:?} never comes", settings.schedule)))
}

pub(crate) async fn pass(api: ApiState) -> Result<Outcome> {
    let (records, is_due) = look(&api).await?;
    let is_idle = !is_due && records.iter().all(|record| record.backup.state.is_final());
    if is_idle && due_interim_copy(&api, &records).await?.is_none() {
        return Ok(Outcome::Done);
    }
    exclusively(&api, "backups", work(&api)).await
}

/// Returns all backups, and whether the schedule asks for a new one.
async fn look(api: &ApiState) -> Result<(Vec<Record>, bool)> {
    let sql = &mut *api.sql().await?;
    let (plan, records) = (queries::plan(sql).await?, queries::list(sql).await?);
    let Some(next) = next_time(&plan.settings, plan.scheduled_after)? else { return Ok((records, false)) };

    let failures =
        records.iter().take_while(|it| it.backup.state.is_final() && it.backup.state != BackupState::Good).count();
    let is_retry_due = match records.first().map(|last| &last.backup) {
        Some(last) if last.state.is_final() && last.created_at.0 < Some(Utc::now() - RETRY_DELAY) => {
            // An item that stays broken must not double the work of every night.
            failures == 1 || copies::has_new_failure(sql, &last.id).await?
        }
        _ => false,
    };
    Ok((records, is_retry_due || next <= Utc::now()))
}

/// Returns whether a backup should start now.
async fn is_backup_waiting(api: &ApiState) -> Result<bool> {
    let (records, is_due) = look(api).await?;
    Ok(is_due || records.iter().any(|record| record.backup.state == BackupState::Waiting))
}

async fn interim_history(api: &ApiState, records: &[Record]) -> Result<Option<interim::History>> {
    let sql = &mut *api.sql().await?;
    let plan = queries::plan(sql).await?;
    let backups: Vec<_> = records.iter().map(|record| record.backup.clone()).collect();
    interim::History::read(sql, &plan, &backups).await
}

/// Returns the history if the platform has changes that should be saved now.
async fn due_interim_copy(api: &ApiState, records: &[Record]) -> Result<Option<interim::History>> {
    let Some(history) = interim_history(api, records).await? else { return Ok(None) };
    let is_due = history.is_due(&mut *api.sql().await?, Utc::now()).await?;
    Ok(is_due.then_some(history))
}

async fn work(api: &ApiState) -> Result<()> {
    loop {
        // We hold the lock, so nobody works on these any more.
        let (records, is_due) = look(api).await?;
        for Record { backup, archive_bytes, .. } in &records {
            let state = match backup.state {
                BackupState::Writing if *archive_bytes == 0 => BackupState::Failed,
                BackupState::Writing | BackupState::Proving => BackupState::Unproven,
                _ => continue,
            };
            set_state(api, &backup.id, state, INTERRUPTED).await?;
        }
        copies::end_unfinished(&mut *api.sql().await?, INTERRUPTED).await?;
        expiry::delete_expired(api, || is_backup_waiting(api)).await?;
        if let Some(history) = interim_history(api, &records).await? {
            history.delete_expired(api).await?;
        }

        let record = match records.iter().find(|record| record.backup.state == BackupState::Waiting) {
            Some(waiting) => waiting.clone(),
            None if is_due => queries::request(&mut *api.sql().await?, BackupOptions::default()).await?,
            None => {
                let Some(history) = due_interim_copy(api, &records).await? else { return Ok(()) };
                Box::pin(history.make_copy(api)).await?;
                continue;
            }
        };
        let (id, mut state) = (&record.backup.id, BackupState::Failed);
        let error = Box::pin(make(api, &record, &mut state)).await.err().map(|err| err.message()).unwrap_or_default();
        info!(id, %state, error, "a backup has ended");
        set_state(api, id, state, &error).await?;
        if !record.options.without_volumes {
            queries::advance_schedule(&mut *api.sql().await?).await?;
        }
    }
}
