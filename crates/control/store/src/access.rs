//! The teams of apps, and the apps to which other objects belong.

use flynn_types::controller::App;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::app;
use crate::columns::{Columns as _, all};
use crate::error::{Error, Result};
use crate::id::{AppUuid, ArtifactUuid};

/// An app with the facts that decide who may use it.
#[derive(Clone, Debug)]
pub struct OwnedApp {
    pub id: AppUuid,
    pub app: App,
    /// Empty for a system app.
    pub team: String,
    pub is_protected: bool,
}

pub(crate) fn owned(row: &PgRow) -> sqlx::Result<OwnedApp> {
    let app = app::app(row)?;
    let team = if app.is_system() { String::new() } else { row.or_default("team")? };
    Ok(OwnedApp { id: row.try_get("app_id")?, app, team, is_protected: row.try_get("is_protected")? })
}

/// Finds an app by its id or name.
pub async fn find(sql: &mut PgConnection, reference: &str) -> Result<OwnedApp> {
    Ok(owned(&app::look_up(sql, reference, false).await?)?)
}

/// Includes deleted apps.
pub async fn get(sql: &mut PgConnection, id: AppUuid) -> Result<OwnedApp> {
    let row = sqlx::query("SELECT * FROM apps WHERE app_id = $1").bind(id).fetch_optional(sql).await?;
    Ok(owned(&row.ok_or(Error::NotFound)?)?)
}

/// Returns all apps, or those for which a person has a role, newest first.
pub async fn list(sql: &mut PgConnection, member: Option<&str>) -> Result<Vec<OwnedApp>> {
    let rows = sqlx::query(
        "SELECT * FROM apps WHERE deleted_at IS NULL AND ($1::text IS NULL
           OR team IN (SELECT team FROM grants WHERE email = $1) OR app_id IN (SELECT app_id FROM grants WHERE email = $1))
         ORDER BY created_at DESC, app_id",
    );
    Ok(all(&rows.bind(member).fetch_all(sql).await?, owned)?)
}

pub async fn update(sql: &mut PgConnection, id: AppUuid, team: &str, is_protected: bool) -> Result<()> {
    let update = sqlx::query("UPDATE apps SET team = $2, is_protected = $3 WHERE app_id = $1");
    update.bind(id).bind(team).bind(is_protected).execute(sql).await?;
    Ok(())
}

/// Returns the apps that use a resource. A detached resource stays with the app that used it last.
pub async fn of_resource(sql: &mut PgConnection, id: Uuid) -> Result<Vec<OwnedApp>> {
    let rows = sqlx::query(
        "SELECT a.* FROM app_resources r JOIN apps a USING (app_id) WHERE resource_id = $1
         ORDER BY r.deleted_at DESC NULLS FIRST FETCH FIRST 1 ROW WITH TIES",
    );
    Ok(all(&rows.bind(id).fetch_all(sql).await?, owned)?)
}

/// Returns the apps that serve `/` of this domain, or of one that overlaps it by a wildcard. The routes of the domain itself
/// take precedence, as they do in the router.
pub async fn of_domain(sql: &mut PgConnection, domain: &str) -> Result<Vec<OwnedApp>> {
    let rows = sqlx::query(
        "SELECT a.* FROM http_routes r JOIN apps a ON r.parent_ref = 'controller/apps/' || a.app_id,
           lower(rtrim(r.domain, '.')) theirs, lower(rtrim($1, '.')) ours
         WHERE r.deleted_at IS NULL AND r.path = '/' AND (theirs = ours
           OR (starts_with(theirs, '*.') AND right(ours, length(theirs) - 1) = substr(theirs, 2))
           OR (starts_with(ours, '*') AND right(theirs, length(ours) - 1) = substr(ours, 2)))
         ORDER BY theirs = ours DESC FETCH FIRST 1 ROW WITH TIES",
    );
    Ok(all(&rows.bind(domain).fetch_all(sql).await?, owned)?)
}

/// Returns the apps that would lose requests to a new route for this path. Those for `/` are the owners of the domain.
pub async fn of_path(sql: &mut PgConnection, domain: &str, path: &str) -> Result<Vec<OwnedApp>> {
    let rows = sqlx::query(
        "SELECT a.* FROM http_routes r JOIN apps a ON r.parent_ref = 'controller/apps/' || a.app_id
         WHERE r.deleted_at IS NULL AND lower(rtrim(r.domain, '.')) = lower(rtrim($1, '.'))
           AND r.path <> '/' AND starts_with(lower($2), lower(r.path))",
    );
    Ok(all(&rows.bind(domain).bind(path).fetch_all(sql).await?, owned)?)
}

/// Returns those of the apps that are not deleted.
pub async fn get_all(sql: &mut PgConnection, ids: &[AppUuid]) -> Result<Vec<OwnedApp>> {
    let rows = sqlx::query("SELECT * FROM apps WHERE app_id = ANY($1) AND deleted_at IS NULL").bind(ids);
    Ok(all(&rows.fetch_all(sql).await?, owned)?)
}

/// Returns the apps that declare a service in a release. Until one does, a route to the service reserves it.
pub async fn of_service(sql: &mut PgConnection, service: &str) -> Result<Vec<OwnedApp>> {
    let rows = sqlx::query(
        "SELECT a.* FROM (
           SELECT 1 AS rank, 'controller/apps/' || app_id AS parent_ref FROM releases WHERE deleted_at IS NULL
             AND jsonb_path_query_array(processes, '$.*.ports[*].service.name') ? $1
           UNION SELECT 2, parent_ref FROM http_routes WHERE service = $1 AND deleted_at IS NULL
           UNION SELECT 2, parent_ref FROM tcp_routes WHERE service = $1 AND deleted_at IS NULL
         ) claims JOIN apps a ON parent_ref = 'controller/apps/' || a.app_id::text WHERE a.deleted_at IS NULL
         ORDER BY rank FETCH FIRST 1 ROW WITH TIES",
    );
    Ok(all(&rows.bind(service).fetch_all(sql).await?, owned)?)
}

/// Returns the apps with a release of one of these artifacts.
pub async fn of_artifacts(sql: &mut PgConnection, ids: &[ArtifactUuid]) -> Result<Vec<OwnedApp>> {
    let rows = sqlx::query(
        "SELECT * FROM apps WHERE app_id IN (SELECT app_id FROM release_artifacts l JOIN releases USING (release_id)
           WHERE artifact_id = ANY($1) AND l.deleted_at IS NULL)",
    );
    Ok(all(&rows.bind(ids).fetch_all(sql).await?, owned)?)
}
