//! `job_cache` and `job_volumes`.

use flynn_types::controller::{JOB_NUMBER, Job, JobState};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::{AppUuid, JobUuid, ReleaseUuid};

macro_rules! select {
    ($condition:literal) => {
        concat!(
            "SELECT j.*, ARRAY(SELECT volume_id FROM job_volumes v WHERE v.job_id = j.job_id ORDER BY index) AS volume_ids
             FROM job_cache j WHERE ",
            $condition
        )
    };
}

const STATES: [JobState; 8] = [
    JobState::Pending,
    JobState::Blocked,
    JobState::Starting,
    JobState::Up,
    JobState::Stopping,
    JobState::Down,
    JobState::Crashed,
    JobState::Failed,
];

fn job(row: &PgRow) -> sqlx::Result<Job> {
    let state: String = row.try_get("state")?;
    let volumes: Vec<Uuid> = row.try_get("volume_ids")?;
    Ok(Job {
        id: row.try_get("cluster_id")?,
        uuid: row.id("job_id")?,
        host_id: row.or_default("host_id")?,
        app_id: row.id("app_id")?,
        release_id: row.id("release_id")?,
        kind: row.or_default("process_type")?,
        state: STATES.into_iter().find(|variant| variant.as_str() == state),
        args: row.json("args")?,
        volume_ids: volumes.iter().map(Uuid::to_string).collect(),
        meta: row.json("meta")?,
        exit_status: row.try_get("exit_status")?,
        host_error: row.try_get("host_error")?,
        run_at: row.time("run_at")?,
        restarts: row.try_get("restarts")?,
        created_at: row.time("created_at")?,
        updated_at: row.time("updated_at")?,
    })
}

pub async fn find(sql: &mut PgConnection, id: JobUuid) -> Result<Option<Job>> {
    let row = sqlx::query(select!("job_id = $1")).bind(id).fetch_optional(sql).await?;
    Ok(row.as_ref().map(job).transpose()?)
}

/// Returns the job that runs under this name, or else the last one that did.
pub async fn named(sql: &mut PgConnection, app_id: AppUuid, kind: &str, number: &str) -> Result<Option<Job>> {
    let row = sqlx::query(select!(
        "app_id = $1 AND coalesce(nullif(process_type, ''), 'run') = $2 AND meta->>$3 = $4
         ORDER BY state = 'up' DESC, cluster_id <> '' DESC, created_at DESC LIMIT 1"
    ));
    let row = row.bind(app_id).bind(kind).bind(JOB_NUMBER).bind(number).fetch_optional(sql).await?;
    Ok(row.as_ref().map(job).transpose()?)
}

/// Returns all recorded jobs of an app, newest first.
pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<Job>> {
    let rows = sqlx::query(select!("app_id = $1 ORDER BY created_at DESC, job_id"));
    Ok(all(&rows.bind(app_id).fetch_all(sql).await?, job)?)
}

/// Returns the jobs that have not exited, newest update first.
pub async fn active(sql: &mut PgConnection) -> Result<Vec<Job>> {
    let rows = sqlx::query(select!(
        "state IN ('pending', 'blocked', 'starting', 'up', 'stopping') ORDER BY updated_at DESC, job_id"
    ));
    Ok(all(&rows.fetch_all(sql).await?, job)?)
}

/// Records a job. Returns `false` if that would move it out of a terminal state. A job that was marked down only
/// because its host was unreachable has no exit status, and may turn out to be running.
pub async fn upsert(
    sql: &mut PgConnection,
    id: JobUuid,
    app_id: AppUuid,
    release_id: ReleaseUuid,
    new: &Job,
    volumes: &[Uuid],
) -> Result<bool> {
    let upsert = sqlx::query(
        "INSERT INTO job_cache (job_id, cluster_id, host_id, app_id, release_id, process_type, state, meta, exit_status,
            host_error, run_at, restarts, args)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)
         ON CONFLICT (job_id) DO UPDATE SET cluster_id = excluded.cluster_id, host_id = excluded.host_id,
            state = excluded.state, exit_status = excluded.exit_status, host_error = excluded.host_error,
            run_at = excluded.run_at, restarts = excluded.restarts, args = excluded.args, updated_at = now()
         WHERE job_cache.state NOT IN ('down', 'crashed', 'failed') OR excluded.state IN ('down', 'crashed', 'failed')
            OR (job_cache.state = 'down' AND job_cache.exit_status IS NULL)
         RETURNING job_id",
    );
    let upsert = upsert.bind(id).bind(&new.id).bind(&new.host_id).bind(app_id).bind(release_id).bind(&new.kind);
    let upsert = upsert.bind(new.state.unwrap_or_default().as_str()).bind(Json(&new.meta)).bind(new.exit_status);
    let upsert = upsert.bind(&new.host_error).bind(new.run_at.and_then(|time| time.0)).bind(new.restarts);
    if upsert.bind(Json(&new.args)).fetch_optional(&mut *sql).await?.is_none() {
        return Ok(false);
    }
    let link = sqlx::query(
        "INSERT INTO job_volumes (job_id, volume_id, index)
         SELECT $1, id, position - 1 FROM unnest($2::uuid[]) WITH ORDINALITY list (id, position)
         ON CONFLICT (job_id, volume_id) DO UPDATE SET index = excluded.index",
    );
    link.bind(id).bind(volumes).execute(sql).await?;
    Ok(true)
}

/// Returns the host of an app's last build job, if that job has succeeded and so has left a workspace there.
pub async fn host_of_last_build(sql: &mut PgConnection, app_id: AppUuid) -> Result<Option<String>> {
    let host = sqlx::query_scalar::<_, Option<String>>(
        "SELECT CASE exit_status WHEN 0 THEN host_id END FROM job_cache
         WHERE app_id = $1 AND process_type = 'slugbuilder' ORDER BY created_at DESC LIMIT 1",
    );
    Ok(host.bind(app_id).fetch_optional(sql).await?.flatten())
}
