//! Takes each backup that is due through its states, and deletes those that have expired.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chrono::{DateTime, TimeDelta, Utc};
use flynn_background::Outcome;
use flynn_core::ApiState;
use flynn_core::schedule_times::Times;
use flynn_store::{Result, invalid};
use flynn_types::backup::{BackupOptions, BackupSettings, BackupState, SCHEDULE_OFF};
use flynn_types::controller::Schedule;
use futures_util::StreamExt as _;
use tracing::{info, warn};

use crate::archive::{self, Counts};
use crate::exclusive::exclusively;
use crate::failure::failure;
use crate::location::BackupLocation;
use crate::queries::{self, Record};
use crate::{proof, retention};

/// A backup that is not good is tried once more, this long after its start.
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
    if !is_due && records.iter().all(|record| record.backup.state.is_final()) {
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
    let is_retry_due = failures == 1 && records[0].backup.created_at.0 < Some(Utc::now() - RETRY_DELAY);
    Ok((records, is_retry_due || next <= Utc::now()))
}

async fn work(api: &ApiState) -> Result<()> {
    loop {
        // We hold the lock, so nobody works on these any more.
        let (records, is_due) = look(api).await?;
        for Record { backup, .. } in &records {
            let state = match backup.state {
                BackupState::Writing => BackupState::Failed,
                BackupState::Proving => BackupState::Unproven,
                _ => continue,
            };
            set_state(api, &backup.id, state, "a failover or a restart of the controller interrupted it").await?;
        }
        delete_expired(api).await?;

        let record = match records.into_iter().find(|record| record.backup.state == BackupState::Waiting) {
            Some(waiting) => waiting,
            None if is_due => queries::request(&mut *api.sql().await?, BackupOptions::default()).await?,
            None => return Ok(()),
        };
        let (id, mut state) = (&record.backup.id, BackupState::Failed);
        let error = make(api, &record, &mut state).await.err().map(|err| err.message()).unwrap_or_default();
        info!(id, %state, error, "a backup has ended");
        set_state(api, id, state, &error).await?;
        if !record.options.without_volumes {
            queries::advance_schedule(&mut *api.sql().await?).await?;
        }
    }
}

async fn set_state(api: &ApiState, id: &str, state: BackupState, error: &str) -> Result<()> {
    let is_ours = queries::set_state(&mut *api.sql().await?, id, state, error).await?;
    if is_ours { Ok(()) } else { Err(failure("another controller has taken over")) }
}

/// `outcome` is the backup's final state if this function ends now.
async fn make(api: &ApiState, record: &Record, outcome: &mut BackupState) -> Result<()> {
    let id = &record.backup.id;
    set_state(api, id, BackupState::Writing, "").await?;
    let destination = queries::plan(&mut *api.sql().await?).await?.settings.destination;
    let (place, room) = BackupLocation::choose(api, destination).await?;
    queries::set_place(&mut *api.sql().await?, id, Some(&place)).await?;

    let (archive, contents) = archive::stream(api, record.options, Counts::Taken);
    let size = Arc::new(AtomicU64::new(0));
    let counter = size.clone();
    let archive = archive.map(move |chunk| {
        let length = chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if counter.fetch_add(length, Ordering::Relaxed) + length > room {
            Err(io::ErrorKind::QuotaExceeded.into())
        } else {
            chunk
        }
    });
    let written = place.write(api, id, archive.boxed()).await;

    let size = size.load(Ordering::Relaxed);
    if size > room {
        *outcome = BackupState::Skipped;
        return Err(failure(format!(
            "backups may take a tenth of a disk and must leave a tenth free, so no host has room for more than {} MB",
            room >> 20
        )));
    }
    written?;
    let contents = contents.await.map_err(io::Error::other)?;
    queries::set_contents(&mut *api.sql().await?, id, &contents, size).await?;

    *outcome = BackupState::Unproven;
    set_state(api, id, BackupState::Proving, "").await?;
    proof::prove(api, place.read(api, id).await?, &contents).await?;
    place.mark_good(id).await?;
    *outcome = BackupState::Good;
    Ok(())
}

async fn delete_expired(api: &ApiState) -> Result<()> {
    let settings = queries::plan(&mut *api.sql().await?).await?.settings;
    let records = queries::list(&mut *api.sql().await?).await?;
    let expired = retention::expired(&Vec::from_iter(records.iter().map(|it| &it.backup)), &settings, Utc::now());

    let mut broken_places = Vec::new();
    for Record { backup, place, .. } in &records {
        let (id, is_expired) = (&backup.id, expired.contains(&*backup.id));
        let is_useless = is_expired || matches!(backup.state, BackupState::Failed | BackupState::Skipped);
        if !is_useless || broken_places.contains(&&backup.place) {
            continue;
        }

        if let Some(place) = place
            && let Err(err) = place.delete(api, id).await
        {
            warn!(id, err = err.message(), "cannot delete an old backup: trying again after the next one");
            broken_places.push(&backup.place);
        } else if is_expired {
            queries::delete(&mut *api.sql().await?, id).await?;
        } else {
            queries::set_place(&mut *api.sql().await?, id, None).await?;
        }
    }
    Ok(())
}
