//! The queries about projects that the rules of apps need. `flynn-projects` has the others.

use sqlx::PgConnection;

use crate::error::Result;
use crate::id::AppUuid;

/// Returns the name of the app's project.
pub async fn name_of(sql: &mut PgConnection, app_id: AppUuid) -> Result<Option<String>> {
    let select =
        sqlx::query_scalar("SELECT p.name FROM project_members m JOIN projects p ON p.id = project_id WHERE m.id = $1");
    Ok(select.bind(app_id).fetch_optional(sql).await?)
}

/// Returns the id of the app that has this name in the project of another app, even while it is deleted.
pub async fn sibling(sql: &mut PgConnection, app_id: AppUuid, service: &str) -> Result<Option<String>> {
    let select = sqlx::query_scalar(
        "SELECT other.id::text FROM project_members own JOIN project_apps other USING (project_id)
           JOIN projects p ON p.id = project_id JOIN apps a ON a.app_id = other.id AND a.team = p.team
         WHERE own.id = $1 AND other.service = $2",
    );
    Ok(select.bind(app_id).bind(service).fetch_optional(sql).await?)
}

/// Returns the other apps of the app's project.
pub async fn other_members(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<AppUuid>> {
    let select = sqlx::query_scalar(
        "SELECT other.id FROM project_members own JOIN project_members other USING (project_id) WHERE own.id = $1 AND other.id <> $1",
    );
    Ok(select.bind(app_id).fetch_all(sql).await?)
}
