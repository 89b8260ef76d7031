//! The queries about previews that webhooks, builds and projects need. `flynn-previews` has the others.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;
use sqlx::types::Json;
use uuid::Uuid;

use crate::error::{Result, invalid};
use crate::id::AppUuid;

/// Anybody can open pull requests in a public repository. Forks have a count of their own, so they keep no other request out.
const MAX_OPEN_REQUESTS: i64 = 500;

/// The code that a preview should run. It is a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// Such as `GitHub`. Empty for a branch, like the number, the title and the commit.
    pub provider: String,
    pub number: Option<i64>,
    pub title: String,
    pub commit: String,
    pub branch: String,
    pub is_fork: bool,
    pub author: String,
}

/// Opens, updates or closes a preview of the repository at `git_url`. Returns `false` for an event that is outdated or repeated.
pub async fn put(
    sql: &mut PgConnection,
    parent: AppUuid,
    git_url: &str,
    name: &str,
    request: &Request,
    is_closed: bool,
    event_at: Option<DateTime<Utc>>,
) -> Result<bool> {
    let count = sqlx::query_scalar(
        "SELECT count(*) FROM previews WHERE parent_id = $1 AND name <> $2 AND NOT is_closed AND (request->'is_fork')::bool = $3",
    );
    let open: i64 = count.bind(parent).bind(name).bind(request.is_fork).fetch_one(&mut *sql).await?;
    if open >= MAX_OPEN_REQUESTS && !is_closed {
        return Err(invalid("", format!("{MAX_OPEN_REQUESTS} previews are open or waiting: delete some")));
    }

    // A row whose app is from another repository must not pass that app, with its secrets, to a request with the same number.
    let upsert = sqlx::query(
        "INSERT INTO previews AS p (parent_id, name, team, git_url, request, is_closed, event_at)
           SELECT app_id, $2, team, $6, $3, $4, $5 FROM apps WHERE app_id = $1
         ON CONFLICT (parent_id, name) DO UPDATE SET version = p.version + 1, request = $3, is_closed = $4, event_at = $5,
           requested_at = now(), team = excluded.team, git_url = excluded.git_url
         WHERE (p.app_id IS NULL OR (p.team, p.git_url) = (excluded.team, excluded.git_url))
           AND ($5 < p.event_at) IS NOT TRUE
           AND ($5 IS NULL OR (p.request->'commit', p.is_closed) <> ($3->'commit', $4))",
    );
    let upsert = upsert.bind(parent).bind(name).bind(Json(request)).bind(is_closed).bind(event_at).bind(git_url);
    if upsert.execute(&mut *sql).await?.rows_affected() > 0 {
        return Ok(true);
    }

    // A "reopened" that overtakes its "closed" looks repeated, but it makes that event outdated.
    let update = sqlx::query("UPDATE previews SET event_at = $3 WHERE parent_id = $1 AND name = $2 AND event_at < $3");
    update.bind(parent).bind(name).bind(event_at).execute(sql).await?;
    Ok(false)
}

/// Has the preview that was made by hand for a branch built again, or closed. Returns whether there is one.
pub async fn follow_branch(sql: &mut PgConnection, parent: AppUuid, branch: &str, is_deleted: bool) -> Result<bool> {
    let update = sqlx::query(
        "UPDATE previews SET version = version + 1, requested_at = now(), is_closed = $3
         WHERE parent_id = $1 AND request->>'branch' = $2 AND request->>'number' IS NULL AND NOT is_closed",
    );
    Ok(update.bind(parent).bind(branch).bind(is_deleted).execute(sql).await?.rows_affected() > 0)
}

/// Returns the app whose deploy key a build may use, if the controller has queued that build for a preview.
pub async fn parent_of_build(sql: &mut PgConnection, app: AppUuid, build_id: &str) -> Result<Option<AppUuid>> {
    let select = sqlx::query_scalar("SELECT parent_id FROM previews WHERE app_id = $1 AND progress->>'build_id' = $2");
    Ok(select.bind(app).bind(build_id).fetch_optional(sql).await?)
}

/// Returns the name of the parent and that of the preview, if a project is a preview.
pub async fn of_project(sql: &mut PgConnection, project_id: Uuid) -> Result<Option<(String, String)>> {
    let select = sqlx::query_as(
        "SELECT a.name::text, p.name FROM previews p JOIN apps a ON a.app_id = parent_id WHERE progress->>'project_id' = $1",
    );
    Ok(select.bind(project_id.to_string()).fetch_optional(sql).await?)
}
