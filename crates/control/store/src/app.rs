//! `apps`.

use flynn_types::controller::{App, app_meta};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};

use crate::columns::{Columns as _, all};
use crate::error::{Error, Result};
use crate::id::{AppUuid, HasUuid as _, ReleaseUuid};

pub fn app(row: &PgRow) -> sqlx::Result<App> {
    Ok(App {
        id: row.id("app_id")?,
        name: row.try_get("name")?,
        meta: row.json("meta")?,
        strategy: row.try_get("strategy")?,
        release_id: row.optional_id("release_id")?,
        deploy_timeout: row.try_get("deploy_timeout")?,
        created_at: row.time("created_at")?,
        updated_at: row.time("updated_at")?,
    })
}

/// Returns the reference as an id if it has the form of one.
fn as_id(reference: &str) -> Option<AppUuid> {
    let lower = reference.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'));
    reference.parse().ok().filter(|_| lower)
}

/// Finds an app by id or name. `lock` blocks updates until the transaction ends, but not foreign key checks: inserting
/// an event makes one while it holds the lock that orders events.
pub(crate) async fn look_up(sql: &mut PgConnection, reference: &str, lock: bool) -> Result<PgRow> {
    let found = if lock {
        sqlx::query(
            "SELECT * FROM apps WHERE deleted_at IS NULL AND (app_id = $1 OR name = $2) ORDER BY app_id = $1 DESC NULLS LAST LIMIT 1 FOR NO KEY UPDATE",
        )
    } else {
        sqlx::query(
            "SELECT * FROM apps WHERE deleted_at IS NULL AND (app_id = $1 OR name = $2) ORDER BY app_id = $1 DESC NULLS LAST LIMIT 1",
        )
    };
    let row = found.bind(as_id(reference)).bind(reference).fetch_optional(sql).await?;
    row.ok_or(Error::NotFound)
}

pub async fn get(sql: &mut PgConnection, reference: &str) -> Result<App> {
    Ok(app(&look_up(sql, reference, false).await?)?)
}

pub async fn lock(sql: &mut PgConnection, reference: &str) -> Result<App> {
    Ok(app(&look_up(sql, reference, true).await?)?)
}

/// Inserts an app whose defaults are filled in. A unique index refuses a duplicate name.
pub async fn insert(sql: &mut PgConnection, new: &App) -> Result<App> {
    let insert = sqlx::query(
        "INSERT INTO apps (app_id, name, meta, strategy, deploy_timeout) VALUES ($1, $2, $3, $4, $5) RETURNING *",
    );
    let insert = insert.bind(new.uuid()?).bind(&new.name).bind(Json(&new.meta));
    let row = insert.bind(&new.strategy).bind(new.deploy_timeout).fetch_one(sql).await?;
    Ok(app(&row)?)
}

pub async fn is_name_taken(sql: &mut PgConnection, name: &str) -> Result<bool> {
    let taken = sqlx::query_scalar("SELECT EXISTS (SELECT FROM apps WHERE name = $1 AND deleted_at IS NULL)");
    Ok(taken.bind(name).fetch_one(sql).await?)
}

/// Includes deleted apps.
pub async fn get_all(sql: &mut PgConnection, ids: &[AppUuid]) -> Result<Vec<App>> {
    let rows = sqlx::query("SELECT * FROM apps WHERE app_id = ANY($1)").bind(ids);
    Ok(all(&rows.fetch_all(sql).await?, app)?)
}

/// Stores the mutable fields.
pub async fn update(sql: &mut PgConnection, changed: &App) -> Result<App> {
    let update = sqlx::query(
        "UPDATE apps SET strategy = $2, meta = $3, deploy_timeout = $4, name = $5, updated_at = now()
         WHERE app_id = $1 RETURNING *",
    );
    let update = update.bind(changed.uuid()?).bind(&changed.strategy).bind(Json(&changed.meta));
    Ok(app(&update.bind(changed.deploy_timeout).bind(&changed.name).fetch_one(sql).await?)?)
}

pub async fn set_release(sql: &mut PgConnection, app_id: AppUuid, release_id: ReleaseUuid) -> Result<()> {
    let update = sqlx::query("UPDATE apps SET release_id = $2, updated_at = now() WHERE app_id = $1");
    update.bind(app_id).bind(release_id).execute(sql).await?;
    Ok(())
}

/// Returns the next number for a generated name.
pub async fn next_name_id(sql: &mut PgConnection) -> Result<u32> {
    let next: i64 = sqlx::query_scalar("SELECT nextval('name_ids')").fetch_one(sql).await?;
    Ok(u32::try_from(next & 0xffff_ffff).expect("it has 32 bits"))
}

/// Whether the worker has been asked to delete the app.
pub async fn is_being_deleted(sql: &mut PgConnection, id: AppUuid) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT FROM que_jobs WHERE job_class = 'app_deletion' AND args->>'id' = $1::text)";
    Ok(sqlx::query_scalar(query).bind(id).fetch_one(sql).await?)
}

pub async fn is_service_prefix_taken(sql: &mut PgConnection, prefix: &str) -> Result<bool> {
    let query = "SELECT EXISTS (SELECT FROM apps WHERE deleted_at IS NULL AND coalesce(meta->>$1, name) = $2)";
    Ok(sqlx::query_scalar(query).bind(app_meta::SERVICE_PREFIX).bind(prefix).fetch_one(sql).await?)
}

pub async fn record_former_name(sql: &mut PgConnection, app: &App) -> Result<()> {
    let insert = sqlx::query("INSERT INTO former_app_names (app_id, name) VALUES ($1, $2)");
    insert.bind(app.uuid()?).bind(&app.name).execute(sql).await?;
    Ok(())
}

/// Returns the present and the former name of apps whose jobs may still run under the former one.
pub async fn former_names_in_use(sql: &mut PgConnection) -> sqlx::Result<Vec<(String, String)>> {
    let names = sqlx::query_as(
        "SELECT a.name::text, n.name FROM former_app_names n JOIN apps a USING (app_id) WHERE a.deleted_at IS NULL
           AND EXISTS (SELECT FROM job_cache j JOIN releases r USING (release_id)
                       WHERE j.app_id = a.app_id AND j.state NOT IN ('down', 'crashed', 'failed') AND r.created_at < renamed_at)",
    );
    names.fetch_all(sql).await
}
