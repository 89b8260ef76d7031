//! Deletes what nobody looks at any more, so that a cluster's history does not grow for ever.
//!
//! One worker at a time does it, a little at a time: no statement is long, and nobody waits for it.

use std::time::Duration;

use flynn_types::controller::{EventType, JobState};
use sqlx::{PgConnection, PgPool};
use tracing::{debug, info};
use uuid::Uuid;

/// From one time to the next.
const PERIOD: Duration = Duration::from_secs(600);
/// Between two steps.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// What is kept.
#[derive(Clone, Copy, Debug)]
pub struct Keep {
    /// Of an app, jobs that are over.
    pub jobs: i64,
    /// Those of the last time in any case.
    pub jobs_for: Duration,
    /// Of an app, deployments that are over.
    pub deployments: i64,
    pub deployments_for: Duration,
    /// Events of jobs and of scaling, and scale requests that have ended.
    pub course_for: Duration,
    /// All other events, and jobs of the queue that were given up.
    pub events_for: Duration,
    /// Rows that one statement deletes.
    pub step: i64,
}

const DAY: Duration = Duration::from_secs(86_400);

impl Default for Keep {
    /// Some days of what machines do, and months of what people did.
    fn default() -> Self {
        Self {
            jobs: 100,
            jobs_for: DAY / 24,
            deployments: 100,
            deployments_for: DAY * 30,
            course_for: DAY * 3,
            events_for: DAY * 90,
            step: 1000,
        }
    }
}

/// Does it again and again. Does not end.
pub(crate) async fn run(pool: PgPool) {
    loop {
        // First: a worker that starts has other things to do.
        tokio::time::sleep(PERIOD).await;
        match prune(&pool, Keep::default()).await {
            Ok(0) => {}
            Ok(rows) => info!(rows, "old jobs, events and deployments are deleted"),
            Err(err) => debug!(%err, "what is old cannot be deleted now"),
        }
    }
}

/// Deletes all that is not to be kept; returns the number of rows. Nothing when another worker is at it.
///
/// # Errors
/// The database's. What was deleted stays deleted.
pub async fn prune(pool: &PgPool, keep: Keep) -> Result<u64, sqlx::Error> {
    let mut sql = pool.acquire().await?.detach();
    let lock = "SELECT pg_try_advisory_lock(hashtext('flynn'), hashtext('retention'))";
    if !sqlx::query_scalar::<_, bool>(lock).fetch_one(&mut sql).await? {
        return Ok(0);
    }
    // The lock goes with the connection.
    let mut rows = 0;
    while let deleted @ 1.. = jobs(&mut sql, keep).await? {
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    while let deleted @ 1.. = deployments(&mut sql, keep).await? {
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    while let deleted @ 1.. = requests(&mut sql, keep).await? {
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    let mut after = Some(0);
    while let Some(id) = after {
        let deleted;
        (after, deleted) = events(&mut sql, keep, id).await?;
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    Ok(rows)
}

fn seconds(time: Duration) -> f64 {
    time.as_secs_f64()
}

/// Jobs that are over: all of apps that are gone, and of others all but the newest.
async fn jobs(sql: &mut PgConnection, keep: Keep) -> Result<u64, sqlx::Error> {
    let over = [JobState::Down, JobState::Crashed, JobState::Failed].map(|state| state.as_str().to_owned());
    let old = sqlx::query_scalar::<_, Uuid>(
        "SELECT old.job_id FROM apps a
         LEFT JOIN LATERAL (SELECT created_at FROM job_cache WHERE app_id = a.app_id AND state = ANY($1)
            ORDER BY created_at DESC OFFSET $2 LIMIT 1) newest ON true
         CROSS JOIN LATERAL (SELECT job_id FROM job_cache WHERE app_id = a.app_id AND state = ANY($1)
            AND (a.deleted_at IS NOT NULL OR created_at <= newest.created_at)
            AND updated_at < now() - make_interval(secs => $3) ORDER BY created_at LIMIT $4) old
         LIMIT $4",
    );
    let old = old.bind(&over[..]).bind(keep.jobs).bind(seconds(keep.jobs_for)).bind(keep.step);
    let old = old.fetch_all(&mut *sql).await?;
    if old.is_empty() {
        return Ok(0);
    }
    sqlx::query("DELETE FROM job_volumes WHERE job_id = ANY($1)").bind(&old).execute(&mut *sql).await?;
    let jobs = sqlx::query("DELETE FROM job_cache WHERE job_id = ANY($1)").bind(&old).execute(sql).await?;
    Ok(jobs.rows_affected())
}

/// Deployments that are over, and were not among the last for long.
async fn deployments(sql: &mut PgConnection, keep: Keep) -> Result<u64, sqlx::Error> {
    let delete = sqlx::query(
        "DELETE FROM deployments WHERE deployment_id IN (
            SELECT old.deployment_id FROM apps a
            LEFT JOIN LATERAL (SELECT created_at FROM deployments WHERE app_id = a.app_id
                ORDER BY created_at DESC OFFSET $1 LIMIT 1) newest ON true
            CROSS JOIN LATERAL (SELECT deployment_id FROM deployments WHERE app_id = a.app_id
                AND (a.deleted_at IS NOT NULL OR created_at <= newest.created_at)
                AND finished_at < now() - make_interval(secs => $2) ORDER BY created_at LIMIT $3) old
            LIMIT $3)",
    );
    let delete = delete.bind(keep.deployments).bind(seconds(keep.deployments_for)).bind(keep.step);
    Ok(delete.execute(sql).await?.rows_affected())
}

/// Scale requests that have ended, and jobs of the queue that were given up.
async fn requests(sql: &mut PgConnection, keep: Keep) -> Result<u64, sqlx::Error> {
    let requests = sqlx::query(
        "DELETE FROM scale_requests WHERE scale_request_id IN (SELECT scale_request_id FROM scale_requests
            WHERE state <> 'pending' AND updated_at < now() - make_interval(secs => $1) LIMIT $2)",
    );
    let requests = requests.bind(seconds(keep.course_for)).bind(keep.step).execute(&mut *sql).await?;
    let given_up = sqlx::query(
        "DELETE FROM que_jobs WHERE queue = $1 AND job_id IN (SELECT job_id FROM que_jobs
            WHERE queue = $1 AND locked_until < now() - make_interval(secs => $2) LIMIT $3)",
    );
    let given_up = given_up.bind(crate::queue::GIVEN_UP).bind(seconds(keep.events_for)).bind(keep.step);
    Ok(requests.rows_affected() + given_up.execute(sql).await?.rows_affected())
}

/// Old events after one, a page at a time: the last one of the page, if there was one, and how many are gone. Those stay that
/// are somebody's state: a deployment's, and that a job which still runs was told to be up.
async fn events(sql: &mut PgConnection, keep: Keep, after: i64) -> Result<(Option<i64>, u64), sqlx::Error> {
    let course = [EventType::Job, EventType::Scale, EventType::ScaleRequest, EventType::ScaleRequestCancelation];
    let page = sqlx::query_as::<_, (Option<i64>, i64)>(
        "WITH page AS MATERIALIZED (SELECT event_id, object_type, object_id, created_at FROM events
            WHERE event_id > $1 AND created_at < now() - make_interval(secs => $2) ORDER BY event_id LIMIT $5),
         gone AS (DELETE FROM events e USING page p WHERE e.event_id = p.event_id
            AND (p.object_type = ANY($4) OR p.created_at < now() - make_interval(secs => $3))
            AND CASE
                WHEN p.object_id !~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN true
                WHEN p.object_type = 'deployment' THEN
                    NOT EXISTS (SELECT FROM deployments WHERE deployment_id = p.object_id::uuid)
                WHEN p.object_type = 'job' THEN NOT EXISTS (SELECT FROM job_cache WHERE job_id = p.object_id::uuid
                    AND state NOT IN ('down', 'crashed', 'failed'))
                ELSE true END
            RETURNING 1)
         SELECT (SELECT max(event_id) FROM page), (SELECT count(*) FROM gone)",
    );
    let page = page.bind(after).bind(seconds(keep.course_for)).bind(seconds(keep.events_for));
    let course = course.map(|kind| kind.as_str().to_owned());
    let (last, gone) = page.bind(&course[..]).bind(keep.step).fetch_one(sql).await?;
    Ok((last, u64::try_from(gone).unwrap_or_default()))
}
