//! `formations` and `scale_requests`.

use std::collections::BTreeMap;

use flynn_types::controller::{App, Formation, Processes, ScaleRequest, ScaleRequestState, Tags};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, PgConnection, Row as _};
use uuid::Uuid;

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::{AppUuid, ReleaseUuid};

/// A formation, which may be deleted.
pub struct StoredFormation {
    pub formation: Formation,
    pub deleted: bool,
    /// The request that was pending for these very counts and tags.
    pub pending_request: Option<Uuid>,
}

/// Selects [`StoredFormation`] rows. The pending request comes from the same statement, and so from the same snapshot: given old
/// counts with a newer request, a scheduler would report that request as complete without starting a job.
fn select_stored(condition: &'static str) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!(
        "SELECT f.*, (SELECT scale_request_id FROM scale_requests s
                WHERE s.app_id = f.app_id AND s.release_id = f.release_id AND s.state = 'pending'
                ORDER BY s.created_at DESC LIMIT 1) AS pending_request
         FROM formations f WHERE {condition}"
    ))
}

fn stored(row: &PgRow) -> sqlx::Result<StoredFormation> {
    Ok(StoredFormation {
        formation: formation(row)?,
        deleted: row.time("deleted_at")?.is_some(),
        pending_request: row.try_get("pending_request")?,
    })
}

fn formation(row: &PgRow) -> sqlx::Result<Formation> {
    Ok(Formation {
        app_id: row.id("app_id")?,
        release_id: row.id("release_id")?,
        processes: row.json("processes")?,
        tags: row.json("tags")?,
        created_at: row.time("created_at")?,
        updated_at: row.time("updated_at")?,
    })
}

pub async fn find(sql: &mut PgConnection, app_id: AppUuid, release_id: ReleaseUuid) -> Result<Option<StoredFormation>> {
    let row = sqlx::query(select_stored("app_id = $1 AND release_id = $2"));
    Ok(row.bind(app_id).bind(release_id).fetch_optional(sql).await?.as_ref().map(stored).transpose()?)
}

/// Returns the counts of the app's current release, or `None` if that was never scaled.
pub async fn current_counts(sql: &mut PgConnection, app: &App) -> Result<Option<Processes>> {
    let Ok(release_id) = ReleaseUuid::parse(&app.release_id) else { return Ok(None) };
    let stored = find(sql, AppUuid::parse(&app.id)?, release_id).await?;
    Ok(stored.filter(|stored| !stored.deleted).map(|stored| stored.formation.processes))
}

/// Marks the current release's formation as changed, so that a scheduler which resumes its stream gets the app's new settings.
pub async fn touch(sql: &mut PgConnection, app_id: AppUuid) -> Result<()> {
    let update = sqlx::query(
        "UPDATE formations f SET updated_at = greatest(f.updated_at, now()) FROM apps a
         WHERE a.app_id = $1 AND f.app_id = $1 AND f.release_id = a.release_id AND f.deleted_at IS NULL",
    );
    update.bind(app_id).execute(sql).await?;
    Ok(())
}

pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<Formation>> {
    let rows = sqlx::query(
        "SELECT * FROM formations WHERE app_id = $1 AND deleted_at IS NULL ORDER BY created_at DESC, release_id",
    );
    Ok(all(&rows.bind(app_id).fetch_all(sql).await?, formation)?)
}

/// Returns the formations with a count above zero, newest update first.
pub async fn active(sql: &mut PgConnection) -> Result<Vec<StoredFormation>> {
    let rows = sqlx::query(select_stored(
        "deleted_at IS NULL AND jsonb_typeof(processes) = 'object'
            AND (SELECT sum(value::bigint) FROM jsonb_each_text(processes)) > 0 ORDER BY updated_at DESC",
    ));
    Ok(all(&rows.fetch_all(sql).await?, stored)?)
}

/// Returns the live formations that changed since a time, oldest change first, so that a disconnected reader can
/// resume. A reader that starts at the epoch gets only those with jobs or a pending request: it needs no others.
pub async fn since(sql: &mut PgConnection, since: chrono::DateTime<chrono::Utc>) -> Result<Vec<StoredFormation>> {
    let rows = sqlx::query(select_stored(
        "deleted_at IS NULL AND updated_at >= $1
            AND ($1 > 'epoch'::timestamptz + interval '1 day'
                OR jsonb_typeof(processes) = 'object' AND EXISTS (SELECT FROM jsonb_each_text(processes)
                    WHERE value::bigint > 0)
                OR EXISTS (SELECT FROM scale_requests s WHERE s.app_id = f.app_id AND s.release_id = f.release_id
                    AND s.state = 'pending'))
         ORDER BY updated_at, release_id",
    ));
    Ok(all(&rows.bind(since).fetch_all(sql).await?, stored)?)
}

/// Other apps that have a live formation of a release.
pub async fn other_apps(sql: &mut PgConnection, release_id: ReleaseUuid, app_id: AppUuid) -> Result<Vec<String>> {
    let ids = sqlx::query_scalar::<_, AppUuid>(
        "SELECT app_id FROM formations WHERE release_id = $1 AND app_id <> $2 AND deleted_at IS NULL ORDER BY app_id",
    );
    let ids = ids.bind(release_id).bind(app_id).fetch_all(sql).await?;
    Ok(ids.iter().map(AppUuid::to_string).collect())
}

/// Stores counts and tags. Restores a deleted formation.
pub async fn upsert(
    sql: &mut PgConnection,
    app_id: AppUuid,
    release_id: ReleaseUuid,
    processes: &Processes,
    tags: &Tags,
) -> Result<Formation> {
    let upsert = sqlx::query(
        "INSERT INTO formations (app_id, release_id, processes, tags) VALUES ($1, $2, $3, $4)
         ON CONFLICT (app_id, release_id) DO UPDATE
            SET processes = excluded.processes, tags = excluded.tags, updated_at = now(), deleted_at = NULL
         RETURNING *",
    );
    let upsert = upsert.bind(app_id).bind(release_id).bind(Json(processes)).bind(Json(tags));
    Ok(formation(&upsert.fetch_one(sql).await?)?)
}

pub async fn delete(sql: &mut PgConnection, app_id: AppUuid, release_id: ReleaseUuid) -> Result<()> {
    let delete = sqlx::query(
        "UPDATE formations SET deleted_at = now(), updated_at = now(), processes = NULL, tags = NULL
         WHERE app_id = $1 AND release_id = $2 AND deleted_at IS NULL",
    );
    delete.bind(app_id).bind(release_id).execute(sql).await?;
    Ok(())
}

fn request(row: &PgRow) -> sqlx::Result<ScaleRequest> {
    let state: String = row.try_get("state")?;
    let states = [ScaleRequestState::Pending, ScaleRequestState::Cancelled, ScaleRequestState::Complete];
    Ok(ScaleRequest {
        id: row.id("scale_request_id")?,
        app_id: row.id("app_id")?,
        release_id: row.id("release_id")?,
        state: states.into_iter().find(|variant| variant.as_str() == state).unwrap_or_default(),
        old_processes: row.json("old_processes")?,
        new_processes: row.json("new_processes")?,
        old_tags: row.json("old_tags")?,
        new_tags: row.json("new_tags")?,
        created_at: row.time("created_at")?,
        updated_at: row.time("updated_at")?,
    })
}

/// Returns requests by their formations, as they were while pending; within formations `updated_at` is null.
pub async fn pending(sql: &mut PgConnection, ids: &[Uuid]) -> Result<BTreeMap<(String, String), ScaleRequest>> {
    let rows = sqlx::query("SELECT * FROM scale_requests WHERE scale_request_id = ANY($1)");
    let requests = all(&rows.bind(ids).fetch_all(sql).await?, request)?;
    let key = |request: &ScaleRequest| (request.app_id.clone(), request.release_id.clone());
    let as_pending = |request| ScaleRequest { state: ScaleRequestState::Pending, updated_at: None, ..request };
    Ok(requests.into_iter().map(|request| (key(&request), as_pending(request))).collect())
}

/// Cancels and returns a formation's pending requests.
pub async fn cancel_pending(
    sql: &mut PgConnection,
    app_id: AppUuid,
    release_id: ReleaseUuid,
) -> Result<Vec<ScaleRequest>> {
    let cancel = sqlx::query(
        "UPDATE scale_requests SET state = 'cancelled', updated_at = now()
         WHERE app_id = $1 AND release_id = $2 AND state = 'pending' RETURNING *",
    );
    Ok(all(&cancel.bind(app_id).bind(release_id).fetch_all(sql).await?, request)?)
}

pub async fn insert_request(
    sql: &mut PgConnection,
    app_id: AppUuid,
    release_id: ReleaseUuid,
    new: &ScaleRequest,
) -> Result<ScaleRequest> {
    let insert = sqlx::query(
        "INSERT INTO scale_requests
            (scale_request_id, app_id, release_id, state, old_processes, new_processes, old_tags, new_tags)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8) RETURNING *",
    );
    let insert = insert.bind(Uuid::new_v4()).bind(app_id).bind(release_id).bind(new.state.as_str());
    let insert = insert.bind(Json(&new.old_processes)).bind(new.new_processes.as_ref().map(Json));
    let insert = insert.bind(Json(&new.old_tags)).bind(new.new_tags.as_ref().map(Json));
    Ok(request(&insert.fetch_one(sql).await?)?)
}

/// Sets the final state of a request. Returns `None` if it is no longer pending.
pub async fn finish_request(
    sql: &mut PgConnection,
    id: Uuid,
    state: ScaleRequestState,
) -> Result<Option<ScaleRequest>> {
    let end = sqlx::query(
        "UPDATE scale_requests SET state = $2, updated_at = now() WHERE scale_request_id = $1 AND state = 'pending'
         RETURNING *",
    );
    Ok(end.bind(id).bind(state.as_str()).fetch_optional(sql).await?.as_ref().map(request).transpose()?)
}

/// A request of a formation.
pub async fn find_request(
    sql: &mut PgConnection,
    id: Uuid,
    app_id: AppUuid,
    release_id: ReleaseUuid,
) -> Result<Option<ScaleRequest>> {
    let row =
        sqlx::query("SELECT * FROM scale_requests WHERE scale_request_id = $1 AND app_id = $2 AND release_id = $3");
    let row = row.bind(id).bind(app_id).bind(release_id).fetch_optional(sql).await?;
    Ok(row.as_ref().map(request).transpose()?)
}
