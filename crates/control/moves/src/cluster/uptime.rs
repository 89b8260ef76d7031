//! Watches the app's new jobs, as a deployment does.

use std::time::Duration;

use flynn_backup::uptime::Uptime;
use flynn_core::ApiState;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::controller::{App, Job, JobState};
use flynn_types::error::ApiError;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Covers the jobs that have to start again, such as those of a lost host.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the same jobs of the app's current release have been up for the app's minimum uptime.
pub(super) async fn wait_until_proven(api: &ApiState, app: &App) -> Result<()> {
    if app.min_uptime().is_zero() {
        return Ok(());
    }
    let deadline = Instant::now() + app.min_uptime() + SETTLE_TIMEOUT;
    // The scheduler has replaced the jobs that ended before all were up.
    let (_, earlier_exits) = live_and_ended_jobs(api, app).await?;
    let (mut uptime, started_at) = (Uptime::new(app.min_uptime()), Instant::now());

    while Instant::now() < deadline {
        let (live, mut ended) = live_and_ended_jobs(api, app).await?;

        // A single exit may be the fault of a host.
        ended.retain(|job| job.restarts > Some(0) && earlier_exits.iter().all(|earlier| earlier.uuid != job.uuid));
        if let Some((kind, status)) = ended.iter().find_map(|job| Some((&job.kind, job.exit_status?))) {
            let text = format!("{kind} jobs keep exiting, the last one with status {status}: see `flynn log`");
            return Err(ApiError::conflict(text).into());
        }

        if uptime.is_reached(&live, live.len(), started_at.elapsed()) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(ApiError::conflict("its jobs do not stay up: see `flynn ps -a`").into())
}

async fn live_and_ended_jobs(api: &ApiState, app: &App) -> Result<(Vec<Job>, Vec<Job>)> {
    let mut jobs = store::job::of_app(&mut *api.sql().await?, app.uuid()?).await?;
    jobs.retain(|job| job.release_id == app.release_id && !job.kind.is_empty());
    Ok(jobs.into_iter().partition(|job| !job.state.is_some_and(JobState::is_terminal)))
}
