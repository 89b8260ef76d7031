//! Watches the jobs of a new release until all of them have been up for the app's minimum uptime.

use std::time::Duration;

use sqlx::{PgPool, Row as _};
use tokio::time::Instant;

use super::queries::{self, Deployment};
use super::rollout_planner::{Release, goal};
use super::state_machine::{DownJob, Event, Timeout};
use super::state_machine_driver::{Driver, Interrupted};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(driver: &Driver) -> Result<Event, Interrupted> {
    let Driver { pool, deployment, plan, .. } = driver;
    let started_at = Instant::now();
    let limit = plan.min_uptime + driver.timeout(Timeout::Step);
    let kinds: Vec<_> = plan.types.iter().filter(|kind| goal(plan, kind) > 0).cloned().collect();
    let expected = kinds.iter().map(|kind| goal(plan, kind)).sum();

    while started_at.elapsed() < limit {
        if driver.sql(|| have_stayed_up(pool, deployment, &kinds, expected, plan.min_uptime)).await? {
            return Ok(Event::StayedUp);
        }
        if let Some(job) = driver.sql(|| repeated_exit(pool, deployment, &kinds, started_at.elapsed())).await? {
            return Ok(Event::Down(job));
        }
        if driver.sql(|| queries::is_cancelled(pool, &deployment.id)).await? {
            return Ok(Event::Cancelled);
        }
        driver.stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.ok_or(Interrupted::Stopped)?;
    }
    Ok(Event::TimedOut(limit.as_secs()))
}

async fn have_stayed_up(
    pool: &PgPool,
    deployment: &Deployment,
    kinds: &[String],
    expected: i64,
    uptime: Duration,
) -> sqlx::Result<bool> {
    let query = sqlx::query_scalar(
        "SELECT count(*) >= $4 AND coalesce(bool_and(state = 'up' AND updated_at <= now() - make_interval(secs => $5)), true)
         FROM job_cache WHERE app_id = $1 AND release_id = $2 AND process_type = ANY($3)
           AND state IN ('pending', 'blocked', 'starting', 'up')",
    );
    let query = query.bind(deployment.app.uuid()).bind(deployment.new_release.uuid()).bind(kinds);
    query.bind(expected).bind(uptime.as_secs_f64()).fetch_one(pool).await
}

/// Returns a job that has exited within `period`, as its predecessor did. A single exit may be the fault of a host.
async fn repeated_exit(
    pool: &PgPool,
    deployment: &Deployment,
    kinds: &[String],
    period: Duration,
) -> sqlx::Result<Option<DownJob>> {
    let query = sqlx::query(
        "SELECT process_type, cluster_id, nullif(host_error, '') AS error, exit_status, restarts FROM job_cache
         WHERE app_id = $1 AND release_id = $2 AND process_type = ANY($3) AND exit_status IS NOT NULL AND restarts > 0
           AND updated_at >= now() - make_interval(secs => $4) ORDER BY updated_at LIMIT 1",
    );
    let query = query.bind(deployment.app.uuid()).bind(deployment.new_release.uuid()).bind(kinds);
    let Some(row) = query.bind(period.as_secs_f64()).fetch_optional(pool).await? else { return Ok(None) };
    Ok(Some(DownJob {
        release: Release::New,
        kind: row.try_get("process_type")?,
        job: row.try_get::<&str, _>("cluster_id")?.parse().ok(),
        error: row.try_get("error")?,
        exit_status: row.try_get("exit_status")?,
        restarts: row.try_get("restarts")?,
    }))
}
