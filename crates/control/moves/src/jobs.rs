//! Stops the app's jobs, and starts them again.

use std::time::Duration;

use flynn_core::{ApiState, formations};
use flynn_operations::Attempt;
use flynn_store::event::Filter;
use flynn_store::{self as store, AppUuid, Change, Error, HasUuid as _, ReleaseUuid, Result};
use flynn_types::controller::{App, EventType, Formation, Job, ScaleRequest, ScaleRequestEvent, ScaleRequestState};
use flynn_types::error::ApiError;
use sqlx::PgConnection;
use tokio::time::Instant;

use crate::counts::has_jobs;
use crate::notes::{Notes, Pause};

/// The longest time without progress. The scheduler reports crashes and missing hosts much sooner.
/// An app with a longer deploy timeout gets that instead.
const SCALE_TIMEOUT: Duration = Duration::from_secs(300);
/// The app is down while a step waits.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Only the first of the scheduler's reasons is needed, and the request's creation comes before it.
const MAX_EVENTS_OF_REQUEST: i64 = 10;
/// The next poll reads the remaining ones.
const JOB_EVENTS_PER_POLL: i64 = 100;

/// Locks the app. Returns `None` if a controller of an earlier version has deleted it, or has begun to.
async fn try_lock_app(change: &mut Change, attempt: &Attempt) -> Result<Option<App>> {
    let app = match store::app::lock(change.sql(), &attempt.app_id.to_string()).await {
        Err(Error::NotFound) => return Ok(None),
        app => app?,
    };
    Ok((!store::app::is_being_deleted(change.sql(), app.uuid()?).await?).then_some(app))
}

pub(crate) async fn lock_app(change: &mut Change, attempt: &Attempt) -> Result<App> {
    Ok(try_lock_app(change, attempt).await?.ok_or_else(|| ApiError::conflict("the app was deleted"))?)
}

pub(crate) async fn stop(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    // A second attempt would take the zeros for the app's counts.
    if notes.pause.is_none() {
        let mut change = api.change().await?;
        let app = lock_app(&mut change, attempt).await?;
        notes.check_replaceable(change.sql(), &app).await?;
        begin_pause(&mut change, &app, &mut notes).await?;
        attempt.save(change.sql(), &notes).await?;
        change.commit().await?;
    }
    wait_until_scaled(api, &notes.scale_requests).await
}

/// Scales the app to zero, and notes its counts and the requests. The caller saves the notes in the same transaction.
pub(crate) async fn begin_pause(change: &mut Change, app: &App, notes: &mut Notes) -> Result<()> {
    let mut before = store::formation::of_app(change.sql(), app.uuid()?).await?;
    // The current release is scaled even if its counts are zero, because its last jobs may still be stopping.
    before.retain(|it| has_jobs(it) || (it.release_id == app.release_id && !it.processes.is_empty()));

    notes.scale_requests.clear();
    for formation in &before {
        let release_id = ReleaseUuid::parse(&formation.release_id)?;
        let release = store::release::get_including_deleted(change.sql(), release_id).await?;
        let zeros = formation.processes.keys().map(|kind| (kind.clone(), 0)).collect();
        notes.scale_requests.push(formations::put_back(change, app, &release, zeros, None).await?);
    }

    let after = store::formation::of_app(change.sql(), app.uuid()?).await?;
    notes.pause = Some(Pause { release_id: app.release_id.clone(), before, after });
    Ok(())
}

/// Fails if a job may have run since the pause began. The app would lose sight of what that job has written.
pub(crate) async fn check_still_stopped(sql: &mut PgConnection, app: &App, notes: &Notes) -> Result<()> {
    let present = store::formation::of_app(sql, app.uuid()?).await?;
    match &notes.pause {
        Some(pause) if present.iter().all(|formation| pause.after.contains(formation)) => Ok(()),
        _ => Err(ApiError::conflict(format!("{} was scaled during the {}", app.name, notes.verb())).into()),
    }
}

/// Restores the app's former counts, and notes the requests. The caller saves the notes in the same transaction.
pub(crate) async fn end_pause(change: &mut Change, app: &App, notes: &mut Notes) -> Result<()> {
    notes.scale_requests.clear();
    let Some(pause) = notes.pause.take() else { return Ok(()) };

    // Somebody has started the app through a controller of an earlier version. Their counts are the newer ones.
    if store::formation::of_app(change.sql(), app.uuid()?).await?.iter().any(has_jobs) {
        return Ok(());
    }

    for Formation { release_id, mut processes, mut tags, .. } in pause.before {
        // The counts of the current release follow the app to its next one.
        let release_id = if release_id == pause.release_id { &app.release_id } else { &release_id };
        let release = match store::release::get(change.sql(), ReleaseUuid::parse(release_id)?).await {
            Err(Error::NotFound) => continue,
            release => release?,
        };

        processes.retain(|kind, _| release.processes.contains_key(kind));
        tags.retain(|kind, _| release.processes.contains_key(kind));
        notes.scale_requests.push(formations::put_back(change, app, &release, processes, Some(tags)).await?);
    }
    Ok(())
}

/// Undoes [`stop`].
pub(crate) async fn start_again(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    let mut change = api.change().await?;
    let Some(app) = try_lock_app(&mut change, attempt).await? else { return Ok(()) };
    if notes.pause.is_some() {
        end_pause(&mut change, &app, &mut notes).await?;
        notes.holds_jobs = false;
        attempt.save(change.sql(), &notes).await?;
    }
    change.commit().await?;

    wait_until_scaled(api, &notes.scale_requests).await
}

/// Waits until the scheduler has fulfilled the requests, or until newer ones have replaced them.
pub(crate) async fn wait_until_scaled(api: &ApiState, requests: &[ScaleRequest]) -> Result<()> {
    let mut progressed_at = Instant::now();
    let mut last_event = store::event::newest(&mut *api.sql().await?).await?;

    for request in requests {
        let app = store::access::get(&mut *api.sql().await?, AppUuid::parse(&request.app_id)?).await?.app;
        let timeout = SCALE_TIMEOUT.max(Duration::from_secs(u64::try_from(app.deploy_timeout).unwrap_or_default()));

        while is_pending(&mut *api.sql().await?, request).await? {
            if has_progressed(&mut *api.sql().await?, app.uuid()?, &mut last_event).await? {
                progressed_at = Instant::now();
            }
            if progressed_at.elapsed() > timeout {
                let seconds = timeout.as_secs();
                let text =
                    format!("timed out waiting for scale to complete (waited {seconds} seconds): see `flynn ps -a`");
                return Err(ApiError::conflict(text).into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Whether a job of the app has changed its state after `last_event`, which it advances. A restart after a crash does not count.
async fn has_progressed(sql: &mut PgConnection, app_id: AppUuid, last_event: &mut i64) -> Result<bool> {
    let filter = Filter { app_id: Some(app_id), ..Filter::of_kinds(&[EventType::Job]) };

    let mut has_progressed = false;
    for event in store::event::page(sql, &filter, *last_event, i64::MAX, JOB_EVENTS_PER_POLL).await? {
        *last_event = event.id;
        has_progressed |= event.data::<Job>().is_some_and(|job| job.restarts.unwrap_or_default() == 0);
    }
    Ok(has_progressed)
}

/// Fails with the scheduler's reason if the jobs keep crashing, or if no host can take them.
async fn is_pending(sql: &mut PgConnection, request: &ScaleRequest) -> Result<bool> {
    let app_id = AppUuid::parse(&request.app_id)?;
    let release_id = ReleaseUuid::parse(&request.release_id)?;
    let stored = store::formation::find_request(sql, store::parse_uuid(&request.id)?, app_id, release_id).await?;
    if stored.is_none_or(|stored| stored.state != ScaleRequestState::Pending) {
        return Ok(false);
    }

    let filter = Filter {
        app_id: Some(app_id),
        object_id: Some(request.id.clone()),
        ..Filter::of_kinds(&[EventType::ScaleRequest])
    };
    for event in store::event::page(sql, &filter, 0, i64::MAX, MAX_EVENTS_OF_REQUEST).await? {
        if let Some(report) = event.data::<ScaleRequestEvent>().filter(|report| !report.error.is_empty()) {
            return Err(ApiError::conflict(report.error).into());
        }
    }
    Ok(true)
}
