//! Runs scheduled jobs. Every controller does this; the database decides who does which step.
//!
//! **Invariant:** each time of a schedule becomes one run, because one transaction stores the run and the schedule's next time.
//! **Invariant:** a run starts at most one job, because the job's id, which names its host, is stored before that host is asked.

mod runs;
mod times;

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::controller::{RunState, Schedule, ScheduledRun};
use flynn_types::error::with_causes;
use futures_util::StreamExt as _;
use tracing::debug;

use crate::database::Change;
use crate::error::Result;
use crate::state::ApiState;
use crate::store::schedule::KEPT_RUNS;
use crate::store::{self, AppUuid};
pub(crate) use times::Times;

/// A run that cannot start within this time is reported as missed.
const MAX_DELAY: TimeDelta = TimeDelta::minutes(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Covers the schedules that another controller has stored.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(20);
const MAX_CONCURRENT_RUNS: usize = 10;

/// Runs until it is cancelled.
pub(crate) async fn run(api: ApiState) {
    // The controller that reads a backup has no hosts.
    while api.discoverd.is_some() {
        let delay = step(&api).await.unwrap_or_else(|err| {
            debug!(err = with_causes(&err), "cannot look at the schedules");
            POLL_INTERVAL
        });
        let _ =
            tokio::time::timeout(delay.clamp(POLL_INTERVAL, MAX_POLL_INTERVAL), api.schedules_changed.notified()).await;
    }
}

/// Does what is due, and returns the time until more is.
async fn step(api: &ApiState) -> Result<Duration> {
    let delay = store::schedule::time_until_due(&mut *api.sql().await?).await?.unwrap_or(MAX_POLL_INTERVAL);
    if !delay.is_zero() {
        return Ok(delay);
    }

    while fire_one(api.change().await?).await? {}
    let active = store::schedule::claim_active_runs(&mut *api.sql().await?).await?;
    futures_util::stream::iter(active).for_each_concurrent(MAX_CONCURRENT_RUNS, |run| runs::advance(api, run)).await;
    Ok(POLL_INTERVAL)
}

/// Turns the times of one schedule that have come into runs. Returns whether there was such a schedule.
async fn fire_one(mut change: Change) -> Result<bool> {
    let Some((app_id, schedule, now)) = store::schedule::lock_due(change.sql()).await? else { return Ok(false) };
    let times = Times::of(&schedule).ok();
    let after = |time| times.as_ref()?.next_after(time);

    let mut next = schedule.next_at.and_then(|time| time.0);
    let mut missed = 0;
    while let Some(due) = next.filter(|due| *due <= now) {
        next = after(due);
        if now - due <= MAX_DELAY {
            create_run(&mut change, app_id, &schedule, due).await?;
            continue;
        }

        store::schedule::insert_run(
            change.sql(),
            app_id,
            schedule.number,
            due,
            RunState::Missed,
            "the cluster was down",
        )
        .await?;
        change.log(
            &app_id.to_string(),
            format!("schedule {} missed its run at {due}: the cluster was down", schedule.number),
        );
        missed += 1;
        if missed == KEPT_RUNS {
            next = after(now - MAX_DELAY);
        }
    }

    store::schedule::set_next(change.sql(), app_id, schedule.number, next).await?;
    change.commit().await?;
    Ok(true)
}

/// The caller holds the schedule's lock.
pub(crate) async fn create_run(
    change: &mut Change,
    app_id: AppUuid,
    schedule: &Schedule,
    due: DateTime<Utc>,
) -> Result<ScheduledRun> {
    let number = schedule.number;
    if schedule.allow_overlap || !store::schedule::has_active_run(change.sql(), app_id, number).await? {
        return store::schedule::insert_run(change.sql(), app_id, number, due, RunState::Starting, "").await;
    }
    let reason = "the previous run had not ended";
    change.log(&app_id.to_string(), format!("schedule {number} skipped a run: {reason}"));
    store::schedule::insert_run(change.sql(), app_id, number, due, RunState::Skipped, reason).await
}
