//! `release_history`.

use flynn_types::controller::{HistoryEntry, ReleaseStatus};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::error::Result;
use crate::id::{AppUuid, DeploymentUuid, ReleaseUuid};

/// A release without an entry, and what the other tables know about it.
pub struct Missing {
    pub release_id: ReleaseUuid,
    pub deployment_id: Option<DeploymentUuid>,
    pub author: String,
    pub has_served: bool,
}

fn entry(row: &PgRow, serving: i32) -> sqlx::Result<HistoryEntry> {
    let number = row.try_get("number")?;
    let is_deployed = !row.optional_id("deployment_id")?.is_empty();
    let status = match (row.try_get("has_failed")?, row.try_get("has_served")?) {
        (true, _) => ReleaseStatus::Failed,
        (_, true) if number == serving => ReleaseStatus::Current,
        (_, true) => ReleaseStatus::Replaced,
        _ if row.try_get("is_deploying")? => ReleaseStatus::Deploying,
        _ if is_deployed => ReleaseStatus::Failed,
        _ => ReleaseStatus::Created,
    };
    let (release_id, description) = (row.id("release_id")?, row.try_get("description")?);
    Ok(HistoryEntry {
        number,
        release_id,
        description,
        status,
        author: row.or_default("author")?,
        created_at: row.time("created_at")?,
    })
}

/// Returns the entries of one release, or of all releases that still exist, newest first.
pub async fn list(sql: &mut PgConnection, app_id: AppUuid, release: Option<ReleaseUuid>) -> Result<Vec<HistoryEntry>> {
    let serving = serving_number(sql, app_id).await?;
    let rows = sqlx::query(
        "SELECT h.*, EXISTS (SELECT FROM deployments d WHERE d.deployment_id = h.deployment_id AND d.finished_at IS NULL)
           AS is_deploying
         FROM release_history h JOIN releases r USING (release_id)
         WHERE h.app_id = $1 AND r.deleted_at IS NULL AND release_id = coalesce($2, release_id) ORDER BY number DESC",
    );
    Ok(all(&rows.bind(app_id).bind(release).fetch_all(sql).await?, |row| entry(row, serving))?)
}

/// Returns the releases without an entry, oldest first. A failed deployment deletes its formation, so a release that still has
/// one has served.
pub async fn missing(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<Missing>> {
    let rows = sqlx::query_as(
        "SELECT r.release_id, d.deployment_id, coalesce(r.author, ''), r.release_id IS NOT DISTINCT FROM a.release_id
           OR EXISTS (SELECT FROM deployments WHERE app_id = $1 AND old_release_id = r.release_id)
           OR (d.deployment_id IS NULL
               AND EXISTS (SELECT FROM formations WHERE app_id = $1 AND release_id = r.release_id AND deleted_at IS NULL))
         FROM releases r JOIN apps a USING (app_id)
         LEFT JOIN LATERAL (SELECT deployment_id FROM deployments WHERE app_id = $1 AND new_release_id = r.release_id
                            ORDER BY created_at DESC LIMIT 1) d ON true
         WHERE r.app_id = $1 AND r.deleted_at IS NULL
           AND NOT EXISTS (SELECT FROM release_history h WHERE h.app_id = $1 AND h.release_id = r.release_id)
         ORDER BY r.created_at",
    );
    let rows = rows.bind(app_id).fetch_all(sql).await?;
    Ok(rows
        .into_iter()
        .map(|(release_id, deployment_id, author, has_served)| Missing {
            release_id,
            deployment_id,
            author,
            has_served,
        })
        .collect())
}

/// Returns the release of the newest entry that has served.
pub async fn serving(sql: &mut PgConnection, app_id: AppUuid) -> Result<Option<ReleaseUuid>> {
    let query = "SELECT release_id FROM release_history WHERE app_id = $1 AND has_served ORDER BY number DESC LIMIT 1";
    Ok(sqlx::query_scalar(query).bind(app_id).fetch_optional(sql).await?)
}

/// Returns the number of that entry, or 0.
pub async fn serving_number(sql: &mut PgConnection, app_id: AppUuid) -> Result<i32> {
    let query = "SELECT coalesce(max(number), 0) FROM release_history WHERE app_id = $1 AND has_served";
    Ok(sqlx::query_scalar(query).bind(app_id).fetch_one(sql).await?)
}

pub async fn next_number(sql: &mut PgConnection, app_id: AppUuid) -> Result<i32> {
    let query = "SELECT coalesce(max(number), 0) + 1 FROM release_history WHERE app_id = $1";
    Ok(sqlx::query_scalar(query).bind(app_id).fetch_one(sql).await?)
}

pub async fn insert(
    sql: &mut PgConnection,
    app_id: AppUuid,
    entry: &HistoryEntry,
    deployment: Option<DeploymentUuid>,
) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO release_history
           (app_id, number, release_id, description, deployment_id, has_served, has_failed, created_at, author)
         VALUES ($1, $2, $3, $4, $5, $6, $7, coalesce($8, now()), $9)",
    );
    let has_served = matches!(entry.status, ReleaseStatus::Current | ReleaseStatus::Replaced);
    let insert =
        insert.bind(app_id).bind(entry.number).bind(ReleaseUuid::parse(&entry.release_id)?).bind(&entry.description);
    let insert = insert.bind(deployment).bind(has_served).bind(entry.status == ReleaseStatus::Failed);
    insert.bind(entry.created_at.and_then(|time| time.0)).bind(&entry.author).execute(sql).await?;
    Ok(())
}

pub async fn set_description(sql: &mut PgConnection, release: ReleaseUuid, description: &str) -> Result<()> {
    let update = "UPDATE release_history SET description = left($2, 200) WHERE release_id = $1";
    sqlx::query(update).bind(release).bind(description).execute(sql).await?;
    Ok(())
}

pub async fn set_deployment(sql: &mut PgConnection, app_id: AppUuid, number: i32, id: DeploymentUuid) -> Result<()> {
    let update = "UPDATE release_history SET deployment_id = $3 WHERE app_id = $1 AND number = $2";
    sqlx::query(update).bind(app_id).bind(number).bind(id).execute(sql).await?;
    Ok(())
}

pub async fn mark_served(sql: &mut PgConnection, app_id: AppUuid, number: i32) -> Result<()> {
    let update = "UPDATE release_history SET has_served = true WHERE app_id = $1 AND number = $2";
    sqlx::query(update).bind(app_id).bind(number).execute(sql).await?;
    Ok(())
}

pub async fn mark_failed(sql: &mut PgConnection, app_id: AppUuid, release: ReleaseUuid) -> Result<()> {
    let update = "UPDATE release_history SET has_failed = true WHERE app_id = $1 AND release_id = $2";
    sqlx::query(update).bind(app_id).bind(release).execute(sql).await?;
    Ok(())
}

pub async fn clear(sql: &mut PgConnection, app_id: AppUuid) -> Result<()> {
    sqlx::query("DELETE FROM release_history WHERE app_id = $1").bind(app_id).execute(sql).await?;
    Ok(())
}
