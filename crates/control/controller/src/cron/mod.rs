//! Runs scheduled jobs. Every controller does this; the database decides who does which step.
//!
//! **Invariant:** each time of a schedule becomes one run, because one transaction stores the run and the schedule's next time.
//! **Invariant:** a run starts at most one job, because the job's id, which names its host, is stored before that host is asked.

mod runs;

use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_background::{Outcome, Task};
use flynn_core::ApiState;
use flynn_core::schedule_times::Times;
use flynn_store as store;
use flynn_store::schedule::KEPT_RUNS;
use flynn_store::{AppUuid, Change, Result};
use flynn_types::controller::{RunState, Schedule, ScheduledRun};
use futures_util::StreamExt as _;

use runs::MAX_DELAY;

/// The end of a run shows up this soon.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Covers the schedules that another controller has stored.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(20);
const MAX_CONCURRENT_RUNS: usize = 10;

pub(crate) fn task(api: &ApiState) -> Task {
    Task::new("schedules", MAX_POLL_INTERVAL, api.clone(), pass)
        .retry_after(POLL_INTERVAL)
        .woken_by(&api.wakeups.schedules)
}

/// Does what is due, and asks for the next pass when more is.
async fn pass(api: ApiState) -> Result<Outcome> {
    let Some(delay) = store::schedule::time_until_due(&mut *api.sql().await?).await? else { return Ok(Outcome::Done) };
    if !delay.is_zero() {
        return Ok(Outcome::RunAgainIn(delay.clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)));
    }

    while fire_one(api.change().await?).await? {}

    // One broken host must not hold up the other runs, so errors are looked at last.
    let active = store::schedule::claim_active_runs(&mut *api.sql().await?).await?;
    let steps = futures_util::stream::iter(active).map(|run| runs::advance(&api, run));
    let results: Vec<_> = steps.buffer_unordered(MAX_CONCURRENT_RUNS).collect().await;
    results.into_iter().collect::<Result<()>>()?;
    Ok(Outcome::RunAgainIn(POLL_INTERVAL))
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
