//! The SQL queries of a deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_database::tasks::{Start, Task};
use flynn_store::{self as store, AppUuid, JobUuid, NewEvent, Op, ReleaseUuid};
use flynn_types::controller::{
    App, DeploymentEvent, DeploymentProgress, DeploymentStatus, EventType, JobState, ProcessType, Processes, Strategy,
    Tags,
};
use flynn_types::id::{AppId, DeploymentId, JobId, ReleaseId};
use serde_json::value::RawValue;
use sqlx::types::Json;
use sqlx::{PgPool, Row as _};
use uuid::Uuid;

use super::database_rollout_planner::Database;
use super::rollout_planner::{Formation, ObservedState, Plan, Release, Rollout};
use super::state_machine::Outcome;
use crate::queue::{Lease, LeaseError, sanitize_text};

/// The number of events read per query.
const EVENT_PAGE_SIZE: i64 = 200;

/// An unfinished deployment.
#[derive(Clone, Debug)]
pub(super) struct Deployment {
    pub(super) id: DeploymentId,
    pub(super) app: AppId,
    pub(super) old_release: Option<ReleaseId>,
    pub(super) new_release: ReleaseId,
    pub(super) strategy: String,
    pub(super) counts: Processes,
    pub(super) tags: Tags,
    /// The timeout of each step.
    pub(super) timeout_seconds: u64,
    pub(super) batch_size: Option<i32>,
    pub(super) created_at: DateTime<Utc>,
    /// The reason for the rollback, if one has started.
    pub(super) failure: Option<String>,
    /// Types of the new release.
    types: Vec<String>,
}

impl Deployment {
    pub(super) fn plan(&self, rollout: Rollout) -> Plan {
        Plan {
            rollout,
            database: None,
            rolling: BTreeSet::new(),
            exclusive: BTreeSet::new(),
            min_uptime: Duration::ZERO,
            drain_timeout: Duration::ZERO,
            is_user_app: false,
            is_rollback: false,
            counts: self.counts.clone(),
            types: self.types.iter().cloned().collect(),
            tags: self.tags.clone(),
            same_release: self.old_release.as_ref() == Some(&self.new_release),
        }
    }

    /// Builds an event from `progress`, filling in the ids and the status.
    fn event(&self, status: DeploymentStatus, mut progress: DeploymentProgress) -> NewEvent {
        let data = progress.event;
        let release_id = if data.release_id.is_empty() { self.new_release.to_string() } else { data.release_id };
        let app_id = self.app.to_string();
        let deployment_id = self.id.to_string();
        progress.event = DeploymentEvent { app_id, deployment_id, release_id, status: Some(status), ..data };
        NewEvent::new(EventType::Deployment, self.id.as_str(), &progress).app_str(self.app.as_str()).op(Op::Update)
    }

    pub(super) fn release_id(&self, release: Release) -> Option<&ReleaseId> {
        match release {
            Release::Old => self.old_release.as_ref(),
            Release::New => Some(&self.new_release),
        }
    }

    pub(super) fn strategy(&self) -> Option<Strategy> {
        Strategy::ALL.into_iter().find(|strategy| strategy.as_str() == self.strategy)
    }
}

/// Loads a deployment. Returns `None` if it has finished, so that it never runs twice.
pub(super) async fn load_unfinished(pool: &PgPool, id: DeploymentId) -> Result<Option<Deployment>, sqlx::Error> {
    let query = sqlx::query(
        "SELECT d.app_id, d.old_release_id, d.new_release_id, d.strategy, d.processes, d.tags, d.deploy_timeout,
            d.deploy_batch_size, d.created_at, d.failure,
            ARRAY(SELECT jsonb_object_keys(CASE jsonb_typeof(r.processes) WHEN 'object' THEN r.processes ELSE '{}' END))
                AS types
         FROM deployments d JOIN releases r ON r.release_id = d.new_release_id
         WHERE d.deployment_id = $1 AND d.finished_at IS NULL",
    );
    let Some(row) = query.bind(id.uuid()).fetch_optional(pool).await? else { return Ok(None) };
    let timeout: i32 = row.try_get("deploy_timeout")?;
    let timeout = if timeout > 0 { timeout } else { flynn_types::controller::DEFAULT_DEPLOY_TIMEOUT };
    Ok(Some(Deployment {
        id,
        app: row.try_get::<Uuid, _>("app_id")?.into(),
        old_release: row.try_get::<Option<Uuid>, _>("old_release_id")?.map(ReleaseId::from),
        new_release: row.try_get::<Uuid, _>("new_release_id")?.into(),
        strategy: row.try_get("strategy")?,
        counts: counts(row.try_get("processes")?),
        tags: row.try_get::<Option<Json<Tags>>, _>("tags")?.map(|tags| tags.0).unwrap_or_default(),
        timeout_seconds: u64::try_from(timeout).unwrap_or_default(),
        batch_size: row.try_get("deploy_batch_size")?,
        created_at: row.try_get("created_at")?,
        failure: row.try_get("failure")?,
        types: row.try_get("types")?,
    }))
}

/// Returns the database process type and service that the releases declare.
pub(super) async fn database(pool: &PgPool, deployment: &Deployment) -> Result<Option<Database>, sqlx::Error> {
    let query = sqlx::query_as::<_, (Option<String>, Option<String>)>(
        "SELECT found.kind, coalesce(new.processes->found.kind->>'service', old.processes->found.kind->>'service')
         FROM releases new LEFT JOIN releases old ON old.release_id = $2,
            LATERAL (SELECT coalesce(nullif(old.env->>'SIRENIA_PROCESS', ''), new.env->>'SIRENIA_PROCESS') AS kind) found
         WHERE new.release_id = $1",
    );
    let row = query
        .bind(deployment.new_release.uuid())
        .bind(deployment.old_release.as_ref().and_then(ReleaseId::uuid))
        .fetch_optional(pool)
        .await?;
    Ok(row.and_then(|(kind, service)| {
        let kind = kind.filter(|kind| !kind.is_empty())?;
        let service = service.filter(|service| !service.is_empty()).unwrap_or_else(|| kind.clone());
        Some(Database { kind, service })
    }))
}

/// Returns the types of a release whose volumes outlast their jobs: either the omni types or the others.
pub(super) async fn types_with_volumes(
    pool: &PgPool,
    release: Option<&ReleaseId>,
    omni: bool,
) -> Result<BTreeSet<String>, sqlx::Error> {
    let Some(release) = release else { return Ok(BTreeSet::new()) };

    let mut kinds = BTreeSet::new();
    for (kind, process) in process_types(pool, release).await? {
        let keeps_data = match &process.volumes[..] {
            [] => process.deprecated_data,
            volumes => volumes.iter().any(|volume| !volume.delete_on_stop),
        };
        if keeps_data && process.omni == omni {
            kinds.insert(kind);
        }
    }
    Ok(kinds)
}

/// Returns the types that have volumes in every release of the app.
pub(super) async fn types_with_mounts(pool: &PgPool, app: &AppId) -> Result<Vec<String>, sqlx::Error> {
    let mounts = store::volume_mount::of_apps(&mut *pool.acquire().await?, &[AppUuid::parse(app.as_str())?]).await?;
    Ok(mounts.into_iter().map(|(_, mount)| mount.job_type).collect())
}

pub(super) async fn app(pool: &PgPool, app: &AppId) -> Result<App, sqlx::Error> {
    let mut apps = store::app::get_all(&mut *pool.acquire().await?, &[AppUuid::parse(app.as_str())?]).await?;
    Ok(apps.pop().unwrap_or_default())
}

/// A process type of a release.
pub(super) async fn process(
    pool: &PgPool,
    release: &ReleaseId,
    kind: &str,
) -> Result<Option<ProcessType>, sqlx::Error> {
    Ok(process_types(pool, release).await?.remove(kind))
}

async fn process_types(pool: &PgPool, release: &ReleaseId) -> Result<BTreeMap<String, ProcessType>, sqlx::Error> {
    Ok(store::release::process_types(&mut *pool.acquire().await?, ReleaseUuid::parse(release.as_str())?).await?)
}

/// Describes how a job exited. Returns `None` if it has not.
pub(super) async fn exit_reason(pool: &PgPool, job: &JobId) -> Result<Option<String>, sqlx::Error> {
    let Some(id) = job.uuid().map(JobUuid) else { return Ok(None) };
    let job = store::job::find(&mut *pool.acquire().await?, id).await?;
    let Some(job) = job.filter(|job| job.state.is_some_and(JobState::is_terminal)) else { return Ok(None) };

    Ok(Some(match (job.host_error, job.exit_status) {
        (Some(error), _) => error,
        (None, Some(status)) => format!("it exited with status {status}"),
        (None, None) => "it ended".into(),
    }))
}

/// Writes a progress event of a running deployment.
pub(super) async fn report_progress(
    pool: &PgPool,
    deployment: &Deployment,
    progress: DeploymentProgress,
) -> Result<(), sqlx::Error> {
    let event = deployment.event(DeploymentStatus::Running, progress);
    event.insert(&mut *pool.acquire().await?).await
}

/// Returns the counts that are above zero.
fn counts(processes: Option<Json<Option<Processes>>>) -> Processes {
    let processes = processes.and_then(|json| json.0).unwrap_or_default();
    processes.into_iter().filter(|(_, count)| *count > 0).collect()
}

/// Reads both formations and their pending scale requests in one snapshot.
/// A request for the old release is awaited for at most `stop_timeout`.
pub(super) async fn observe(
    pool: &PgPool,
    deployment: &Deployment,
    stop_timeout: Duration,
) -> Result<ObservedState, sqlx::Error> {
    let rows = sqlx::query(
        "SELECT d.cancelled_at IS NOT NULL AS cancelled, a.release_id IS NOT DISTINCT FROM d.new_release_id AS switched,
            f.release_id, f.processes, s.scale_request_id, s.created_at,
            s.created_at < now() - make_interval(secs => $2) AS is_late
         FROM deployments d LEFT JOIN apps a ON a.app_id = d.app_id
         LEFT JOIN formations f ON f.app_id = d.app_id AND f.release_id IN (d.old_release_id, d.new_release_id)
            AND f.deleted_at IS NULL
         LEFT JOIN scale_requests s ON s.app_id = f.app_id AND s.release_id = f.release_id AND s.state = 'pending'
         WHERE d.deployment_id = $1 ORDER BY s.created_at",
    );
    let mut observed = ObservedState::default();
    for row in rows.bind(deployment.id.uuid()).bind(stop_timeout.as_secs_f64()).fetch_all(pool).await? {
        (observed.cancelled, observed.switched) = (row.try_get("cancelled")?, row.try_get("switched")?);
        let Some(release) = row.try_get::<Option<Uuid>, _>("release_id")? else { continue };
        let is_new = ReleaseId::from(release) == deployment.new_release;
        // Ignore requests for the old release that predate the deployment: they may never complete. Also ignore the
        // deployment's own once they have timed out, except for a database, where every old peer must stop.
        let requested_at: Option<DateTime<Utc>> = row.try_get("created_at")?;
        let is_late = row.try_get::<Option<bool>, _>("is_late")?.unwrap_or(false);
        let is_ours = requested_at.is_some_and(|at| at >= deployment.created_at);
        let is_awaited = is_new || (is_ours && (!is_late || deployment.strategy() == Some(Strategy::Sirenia)));
        let request = row.try_get::<Option<Uuid>, _>("scale_request_id")?.filter(|_| is_awaited);
        let counts = counts(row.try_get("processes")?);
        let formation = Formation { exists: true, counts, pending: request.map(|id| id.to_string()) };
        *(if is_new { &mut observed.new } else { &mut observed.old }) = formation;
    }
    Ok(observed)
}

/// Returns the deployment's counts, which the autoscaler may have raised since it began.
pub(super) async fn present_counts(pool: &PgPool, deployment: &Deployment) -> Result<Processes, sqlx::Error> {
    let select = sqlx::query_scalar("SELECT processes FROM deployments WHERE deployment_id = $1");
    let stored = select.bind(deployment.id.uuid()).fetch_optional(pool).await?;
    Ok(stored.map_or_else(|| deployment.counts.clone(), counts))
}

pub(super) async fn is_cancelled(pool: &PgPool, deployment: &DeploymentId) -> Result<bool, sqlx::Error> {
    let cancelled = sqlx::query_scalar("SELECT cancelled_at IS NOT NULL FROM deployments WHERE deployment_id = $1");
    Ok(cancelled.bind(deployment.uuid()).fetch_optional(pool).await?.unwrap_or(false))
}

/// Commits the deployment to rolling back. Returns the stored reason, which is the first one saved.
pub(super) async fn save_failure(
    pool: &PgPool,
    deployment: &DeploymentId,
    reason: &str,
) -> Result<String, sqlx::Error> {
    let save = sqlx::query_scalar(
        "UPDATE deployments SET failure = coalesce(failure, $2) WHERE deployment_id = $1 RETURNING failure",
    );
    save.bind(deployment.uuid()).bind(sanitize_text(reason)).fetch_one(pool).await
}

/// Returns whether a scale request completed, or `None` while it is pending.
pub(super) async fn scale_request_result(pool: &PgPool, request: Uuid) -> Result<Option<bool>, sqlx::Error> {
    let state = sqlx::query_scalar::<_, String>("SELECT state FROM scale_requests WHERE scale_request_id = $1");
    Ok(match state.bind(request).fetch_optional(pool).await?.as_deref() {
        Some("pending") => None,
        state => Some(state == Some("complete")),
    })
}

/// Returns the id of a scale request's first event. Later events belong to the request's step.
pub(super) async fn first_event_id(pool: &PgPool, request: &str) -> Result<i64, sqlx::Error> {
    let first = sqlx::query_scalar(
        "SELECT coalesce(min(event_id), 0) FROM events WHERE object_type = 'scale_request' AND object_id = $1",
    );
    first.bind(request).fetch_one(pool).await
}

/// An event of an app.
pub(super) struct AppEvent {
    pub(super) id: i64,
    pub(super) is_job: bool,
    pub(super) object_id: String,
    pub(super) data: Box<RawValue>,
}

/// Returns a page of the app's job and scale request events after the event id `after`, oldest first.
pub(super) async fn app_events(pool: &PgPool, app: &AppId, after: i64) -> Result<Vec<AppEvent>, sqlx::Error> {
    let rows = sqlx::query(
        "SELECT event_id, object_type = 'job' AS is_job, object_id, data FROM events
         WHERE app_id = $1 AND event_id > $2 AND object_type IN ('job', 'scale_request') AND data IS NOT NULL
         ORDER BY event_id LIMIT $3",
    );
    let rows = rows.bind(app.uuid()).bind(after).bind(EVENT_PAGE_SIZE).fetch_all(pool).await?;
    let app_events = rows.iter().map(|row| {
        Ok(AppEvent {
            id: row.try_get("event_id")?,
            is_job: row.try_get("is_job")?,
            object_id: row.try_get("object_id")?,
            data: row.try_get::<Json<_>, _>("data")?.0,
        })
    });
    app_events.collect()
}

/// A job of a release that is not up, and why.
pub(super) struct MissingJob {
    pub(super) id: String,
    pub(super) kind: String,
    pub(super) state: String,
    pub(super) reason: Option<String>,
}

/// Returns up to five jobs of a release that are pending, blocked or starting.
pub(super) async fn missing_jobs(
    pool: &PgPool,
    app: &AppId,
    release: &ReleaseId,
) -> Result<Vec<MissingJob>, sqlx::Error> {
    let rows = sqlx::query(
        "SELECT cluster_id, coalesce(process_type, '') AS kind, state, host_error FROM job_cache
         WHERE app_id = $1 AND release_id = $2 AND state IN ('pending', 'blocked', 'starting')
         ORDER BY process_type, created_at LIMIT 5",
    );
    let rows = rows.bind(app.uuid()).bind(release.uuid()).fetch_all(pool).await?;
    let missing = rows.iter().map(|row| {
        let kind = row.try_get("kind")?;
        let state = row.try_get("state")?;
        Ok(MissingJob { id: row.try_get("cluster_id")?, kind, state, reason: row.try_get("host_error")? })
    });
    missing.collect()
}

/// Marks the deployment as finished, writes its last event and deletes its job, in one transaction.
pub(super) async fn finish(
    pool: &PgPool,
    deployment: &Deployment,
    outcome: &Outcome,
    lease: &Lease,
) -> Result<(), LeaseError> {
    let mut transaction = pool.begin().await?;
    // Lock in the same order as the controller, to avoid deadlocks.
    let lock = sqlx::query("SELECT FROM apps WHERE app_id = $1 FOR NO KEY UPDATE");
    lock.bind(deployment.app.uuid()).execute(&mut *transaction).await?;
    lease.finish_in(&mut transaction).await?;
    let finished = sqlx::query(
        "UPDATE deployments SET finished_at = now() WHERE deployment_id = $1 AND finished_at IS NULL RETURNING 1",
    );
    if finished.bind(deployment.id.uuid()).fetch_optional(&mut *transaction).await?.is_some() {
        let (status, error) = match outcome {
            Outcome::Complete => (DeploymentStatus::Complete, String::new()),
            Outcome::Failed(reason) => (DeploymentStatus::Failed, sanitize_text(reason)),
        };
        if *outcome == Outcome::Complete {
            Task::garbage_collection(&deployment.app).enqueue(&mut transaction, Start::Now).await?;
        }
        let event = deployment.event(status, DeploymentEvent { error, ..DeploymentEvent::default() }.into());
        event.insert(&mut transaction).await?;
    }
    Ok(transaction.commit().await?)
}
