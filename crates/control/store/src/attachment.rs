//! `app_resources`. The row of a detached resource stays, so that its variables are recognised in old releases.

use flynn_types::controller::ResourceAttachment;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::credentials::{Credentials, credentials};
use crate::error::Result;
use crate::id::{self, AppUuid};
use crate::resource;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// An earlier version has linked the resource. It has neither a name nor a role yet.
    Undecided,
    Attached,
    Detached,
}

pub struct StoredAttachment {
    pub app_id: String,
    pub attachment: ResourceAttachment,
    /// The prefixes that the resource's variables had in this app before it was renamed.
    pub former_names: Vec<String>,
    pub link: Link,
    pub credentials: Credentials,
}

fn stored(row: &PgRow) -> sqlx::Result<StoredAttachment> {
    let is_main: Option<bool> = row.try_get("is_main")?;
    let link = match (row.try_get("is_detached")?, is_main) {
        (true, _) => Link::Detached,
        (false, None) => Link::Undecided,
        (false, Some(_)) => Link::Attached,
    };
    let attachment = ResourceAttachment {
        resource: resource::resource(row)?,
        provider_name: row.try_get("provider_name")?,
        name: row.try_get("name")?,
        is_main: is_main.unwrap_or(false),
    };
    let former_names = row.try_get("former_names")?;
    Ok(StoredAttachment { app_id: row.id("app_id")?, attachment, former_names, link, credentials: credentials(row)? })
}

/// Returns all present and former attachments, oldest first.
pub async fn of_apps(sql: &mut PgConnection, apps: &[AppUuid]) -> Result<Vec<StoredAttachment>> {
    let rows = sqlx::query(
        "SELECT r.*, l.app_id, l.name, l.former_names, l.is_main, p.name AS provider_name, c.database_passwords,
           num_nonnulls(l.deleted_at, r.deleted_at) > 0 AS is_detached,
           ARRAY(SELECT app_id FROM app_resources a WHERE a.resource_id = r.resource_id AND a.deleted_at IS NULL) AS app_ids
         FROM app_resources l JOIN resources r USING (resource_id) JOIN providers p USING (provider_id)
           LEFT JOIN resource_credentials c USING (resource_id)
         WHERE l.app_id = ANY($1) ORDER BY l.created_at, r.resource_id",
    );
    Ok(all(&rows.bind(apps).fetch_all(sql).await?, stored)?)
}

/// Returns the app that has attached the resource before all others that have it.
pub async fn first_user(sql: &mut PgConnection, resource_id: uuid::Uuid) -> Result<Option<AppUuid>> {
    let query =
        "SELECT app_id FROM app_resources WHERE resource_id = $1 AND deleted_at IS NULL ORDER BY created_at LIMIT 1";
    let id: Option<uuid::Uuid> = sqlx::query_scalar(query).bind(resource_id).fetch_optional(sql).await?;
    Ok(id.map(AppUuid))
}

/// Stores an attachment, and remembers the name that it replaces.
pub async fn save(sql: &mut PgConnection, app_id: AppUuid, attachment: &ResourceAttachment) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO app_resources AS present (app_id, resource_id, name, is_main) VALUES ($1, $2, $3, $4)
         ON CONFLICT (app_id, resource_id) DO UPDATE SET name = excluded.name, is_main = excluded.is_main, deleted_at = NULL,
           former_names = ARRAY(SELECT DISTINCT former FROM unnest(present.former_names || present.name) former
                                WHERE former NOT IN ('', excluded.name))",
    );
    let upsert = upsert.bind(app_id).bind(id::parse_uuid(&attachment.resource.id)?);
    upsert.bind(&attachment.name).bind(attachment.is_main).execute(sql).await?;
    Ok(())
}
