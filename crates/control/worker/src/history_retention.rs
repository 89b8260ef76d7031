//! Deletes old jobs, deployments, scale requests and events, so that a cluster's history stays bounded.
//!
//! One worker at a time prunes, in small batches, so that no statement blocks others for long.

use std::time::Duration;

use flynn_types::controller::{EventType, JobState};
use sqlx::{PgConnection, PgPool};
use tracing::{info, warn};
use uuid::Uuid;

const PRUNE_INTERVAL: Duration = Duration::from_secs(600);
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// How much history to keep.
#[derive(Clone, Copy, Debug)]
pub struct RetentionPolicy {
    /// The number of finished jobs to keep per app.
    pub jobs: i64,
    /// Younger jobs are kept regardless of their number.
    pub jobs_min_age: Duration,
    /// The number of finished deployments to keep per app.
    pub deployments: i64,
    pub deployments_min_age: Duration,
    /// Applies to job events, scale events and finished scale requests.
    pub scaling_ttl: Duration,
    /// Applies to all other events, and to abandoned jobs of the queue.
    pub events_ttl: Duration,
    /// Rows that one statement deletes.
    pub batch_size: i64,
}

const DAY: Duration = Duration::from_secs(86_400);

impl Default for RetentionPolicy {
    /// Keeps days of automatic activity and months of user actions.
    fn default() -> Self {
        Self {
            jobs: 100,
            jobs_min_age: DAY / 24,
            deployments: 100,
            deployments_min_age: DAY * 30,
            scaling_ttl: DAY * 3,
            events_ttl: DAY * flynn_store::old_records::HISTORY_DAYS,
            batch_size: 1000,
        }
    }
}

/// Prunes periodically. Never returns.
pub(crate) async fn run(pool: PgPool) {
    loop {
        // Sleep first: a starting worker has more urgent work.
        tokio::time::sleep(PRUNE_INTERVAL).await;
        match prune(&pool, RetentionPolicy::default()).await {
            Ok(0) => {}
            Ok(rows) => info!(rows, "pruned old jobs, events and deployments"),
            Err(err) => warn!(%err, "cannot prune old history"),
        }
    }
}

/// Deletes expired history and returns the number of rows. Does nothing while another worker is pruning.
///
/// # Errors
/// Fails if a query fails. Earlier batches stay deleted.
pub async fn prune(pool: &PgPool, policy: RetentionPolicy) -> Result<u64, sqlx::Error> {
    let mut sql = pool.acquire().await?.detach();
    let lock = "SELECT pg_try_advisory_lock(hashtext('flynn'), hashtext('retention'))";
    if !sqlx::query_scalar::<_, bool>(lock).fetch_one(&mut sql).await? {
        return Ok(0);
    }
    // Closing the connection releases the lock.
    let mut rows = 0;
    while let deleted @ 1.. = prune_jobs(&mut sql, policy).await? {
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    while let deleted @ 1.. = prune_deployments(&mut sql, policy).await? {
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    while let deleted @ 1.. = prune_requests(&mut sql, policy).await? {
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    let mut after = Some(0);
    while let Some(id) = after {
        let deleted;
        (after, deleted) = prune_events(&mut sql, policy, id).await?;
        rows += deleted;
        tokio::time::sleep(BATCH_DELAY).await;
    }
    Ok(rows)
}

fn seconds(time: Duration) -> f64 {
    time.as_secs_f64()
}

/// Deletes a batch of finished jobs. Keeps the newest ones, unless their app is deleted.
async fn prune_jobs(sql: &mut PgConnection, policy: RetentionPolicy) -> Result<u64, sqlx::Error> {
    let finished = [JobState::Down, JobState::Crashed, JobState::Failed].map(|state| state.as_str().to_owned());
    let old = sqlx::query_scalar::<_, Uuid>(
        "SELECT old.job_id FROM apps a
         LEFT JOIN LATERAL (SELECT created_at FROM job_cache WHERE app_id = a.app_id AND state = ANY($1)
            ORDER BY created_at DESC OFFSET $2 LIMIT 1) newest ON true
         CROSS JOIN LATERAL (SELECT job_id FROM job_cache WHERE app_id = a.app_id AND state = ANY($1)
            AND (a.deleted_at IS NOT NULL OR created_at <= newest.created_at)
            AND updated_at < now() - make_interval(secs => $3) ORDER BY created_at LIMIT $4) old
         LIMIT $4",
    );
    let old = old.bind(&finished[..]).bind(policy.jobs).bind(seconds(policy.jobs_min_age)).bind(policy.batch_size);
    let old = old.fetch_all(&mut *sql).await?;
    if old.is_empty() {
        return Ok(0);
    }
    sqlx::query("DELETE FROM job_volumes WHERE job_id = ANY($1)").bind(&old).execute(&mut *sql).await?;
    let jobs = sqlx::query("DELETE FROM job_cache WHERE job_id = ANY($1)").bind(&old).execute(sql).await?;
    Ok(jobs.rows_affected())
}

/// Deletes a batch of old finished deployments. Keeps the newest ones, unless their app is deleted.
async fn prune_deployments(sql: &mut PgConnection, policy: RetentionPolicy) -> Result<u64, sqlx::Error> {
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
    let delete = delete.bind(policy.deployments).bind(seconds(policy.deployments_min_age)).bind(policy.batch_size);
    Ok(delete.execute(sql).await?.rows_affected())
}

/// Deletes a batch of finished scale requests and of abandoned queue jobs.
async fn prune_requests(sql: &mut PgConnection, policy: RetentionPolicy) -> Result<u64, sqlx::Error> {
    let requests = sqlx::query(
        "DELETE FROM scale_requests WHERE scale_request_id IN (SELECT scale_request_id FROM scale_requests
            WHERE state <> 'pending' AND updated_at < now() - make_interval(secs => $1) LIMIT $2)",
    );
    let requests = requests.bind(seconds(policy.scaling_ttl)).bind(policy.batch_size).execute(&mut *sql).await?;
    let abandoned = sqlx::query(
        "DELETE FROM que_jobs WHERE queue = $1 AND job_id IN (SELECT job_id FROM que_jobs
            WHERE queue = $1 AND locked_until < now() - make_interval(secs => $2) LIMIT $3)",
    );
    let abandoned = abandoned.bind(crate::queue::FAILED_QUEUE).bind(seconds(policy.events_ttl)).bind(policy.batch_size);
    Ok(requests.rows_affected() + abandoned.execute(sql).await?.rows_affected())
}

/// Prunes one page of events after the id `after`. Returns the page's last id, if any, and the number deleted. Keeps
/// events that carry state: those of existing deployments and of jobs that still run.
async fn prune_events(
    sql: &mut PgConnection,
    policy: RetentionPolicy,
    after: i64,
) -> Result<(Option<i64>, u64), sqlx::Error> {
    let scaling = [EventType::Job, EventType::Scale, EventType::ScaleRequest, EventType::ScaleRequestCancelation];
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
    let page = page.bind(after).bind(seconds(policy.scaling_ttl)).bind(seconds(policy.events_ttl));
    let scaling = scaling.map(|kind| kind.as_str().to_owned());
    let (last, deleted) = page.bind(&scaling[..]).bind(policy.batch_size).fetch_one(sql).await?;
    Ok((last, u64::try_from(deleted).unwrap_or_default()))
}
