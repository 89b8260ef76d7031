//! `deployments`.

use flynn_types::access::WithAuthor;
use flynn_types::controller::{Deployment, DeploymentStatus};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::columns::{self, Columns as _, all};
use crate::draft;
use crate::error::{Error, Result};
use crate::id::{AppUuid, DeploymentUuid, ReleaseUuid};

fn deployment(row: &PgRow) -> sqlx::Result<Deployment> {
    use DeploymentStatus::{Complete, Failed, Pending, Running};
    let status: Option<String> = row.try_get("status")?;
    let parse_status =
        |status: String| [Pending, Running, Complete, Failed].into_iter().find(|variant| variant.as_str() == status);
    Ok(Deployment {
        id: row.id("deployment_id")?,
        app_id: row.id("app_id")?,
        old_release_id: row.optional_id("old_release_id")?,
        new_release_id: row.id("new_release_id")?,
        strategy: row.try_get("strategy")?,
        status: status.and_then(parse_status),
        processes: row.json("processes")?,
        tags: row.json("tags")?,
        deploy_timeout: row.try_get("deploy_timeout")?,
        deploy_batch_size: row.try_get("deploy_batch_size")?,
        created_at: row.time("created_at")?,
        finished_at: row.time("finished_at")?,
    })
}

pub async fn get(sql: &mut PgConnection, id: DeploymentUuid) -> Result<Deployment> {
    let row =
        sqlx::query("SELECT *, deployment_status(deployment_id) AS status FROM deployments WHERE deployment_id = $1");
    Ok(deployment(&row.bind(id).fetch_optional(sql).await?.ok_or(Error::NotFound)?)?)
}

pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<WithAuthor<Deployment>>> {
    let rows = sqlx::query(
        "SELECT *, deployment_status(deployment_id) AS status FROM deployments WHERE app_id = $1
         ORDER BY created_at DESC, deployment_id",
    );
    Ok(all(&rows.bind(app_id).fetch_all(sql).await?, |row| columns::with_author(row, deployment(row)?))?)
}

/// Records a deployment; an index refuses a second unfinished one of an app. `kind` is `code` or `config`; one without
/// anything to do is finished at once.
pub async fn insert(sql: &mut PgConnection, new: &Deployment, kind: &str, finished: bool) -> Result<Deployment> {
    let insert = sqlx::query(
        "INSERT INTO deployments (deployment_id, app_id, old_release_id, new_release_id, strategy, processes, tags,
            deploy_timeout, deploy_batch_size, type, finished_at, author)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, CASE WHEN $11 THEN now() END, $13)
         RETURNING *, $12 AS status",
    );
    let insert = insert
        .bind(Uuid::new_v4())
        .bind(AppUuid::parse(&new.app_id)?)
        .bind(ReleaseUuid::parse(&new.old_release_id).ok());
    let insert = insert.bind(ReleaseUuid::parse(&new.new_release_id)?).bind(&new.strategy).bind(Json(&new.processes));
    let insert = insert.bind(Json(&new.tags)).bind(new.deploy_timeout).bind(new.deploy_batch_size).bind(kind);
    let status = new.status.unwrap_or_default().as_str();
    Ok(deployment(&insert.bind(finished).bind(status).bind(draft::author()).fetch_one(sql).await?)?)
}

/// Marks a deployment as cancelled, so that the worker rolls it back.
pub async fn cancel(sql: &mut PgConnection, id: DeploymentUuid) -> Result<()> {
    let cancel = sqlx::query(
        "UPDATE deployments SET cancelled_at = coalesce(cancelled_at, now())
         WHERE deployment_id = $1 AND finished_at IS NULL",
    );
    cancel.bind(id).execute(sql).await?;
    Ok(())
}

/// Whether this app has the deployment, and it is neither finished nor cancelled.
pub async fn is_in_progress(sql: &mut PgConnection, id: DeploymentUuid, app_id: AppUuid) -> Result<bool> {
    let found = sqlx::query(
        "SELECT FROM deployments
         WHERE deployment_id = $1 AND app_id = $2 AND finished_at IS NULL AND cancelled_at IS NULL",
    );
    Ok(found.bind(id).bind(app_id).fetch_optional(sql).await?.is_some())
}

/// Returns the deployment of the app that is running or being rolled back.
pub async fn unfinished(sql: &mut PgConnection, app_id: AppUuid) -> Result<Option<DeploymentUuid>> {
    let query = "SELECT deployment_id FROM deployments WHERE app_id = $1 AND finished_at IS NULL LIMIT 1";
    Ok(sqlx::query_scalar(query).bind(app_id).fetch_optional(sql).await?)
}

/// Whether an unfinished deployment of the app leads to this release, or away from it.
pub async fn involves(sql: &mut PgConnection, app_id: AppUuid, release_id: ReleaseUuid) -> Result<bool> {
    let found = sqlx::query(
        "SELECT FROM deployments WHERE app_id = $1 AND finished_at IS NULL AND $2 IN (old_release_id, new_release_id)",
    );
    Ok(found.bind(app_id).bind(release_id).fetch_optional(sql).await?.is_some())
}

pub async fn has_unfinished(sql: &mut PgConnection, app_id: AppUuid) -> Result<bool> {
    Ok(unfinished(sql, app_id).await?.is_some())
}

/// Changes the number of jobs at which a running deployment aims. Its worker reads that before each step.
pub async fn set_count(sql: &mut PgConnection, id: DeploymentUuid, kind: &str, count: i64) -> Result<()> {
    let update = sqlx::query(
        "UPDATE deployments SET processes = processes || jsonb_build_object($2, $3) WHERE deployment_id = $1",
    );
    update.bind(id).bind(kind).bind(count).execute(sql).await?;
    Ok(())
}
