//! `interim_copies`, and the changes that make such a copy of the platform due.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use flynn_backup_plan::copies::interim::InterimCopy;
use flynn_store::Result;
use sqlx::PgConnection;

use crate::queries;

/// Scratch servers are deployed for every proof, so system apps do not count.
const FIRST_CHANGE: &str = "SELECT min(changed_at) FROM (
        SELECT app_id, finished_at AS changed_at FROM deployments
        UNION ALL SELECT app_id, created_at FROM app_resources
        UNION ALL SELECT app_id, created_at FROM volumes WHERE NOT delete_on_stop
    ) changes JOIN apps USING (app_id) WHERE changed_at > $1 AND meta->>'flynn-system-app' IS DISTINCT FROM 'true'";

/// Lists the items that may have replaced one of those in `$1`: an app has, or has had, both for the same purpose.
const SUCCESSORS: &str = "WITH items AS (
        SELECT resource_id::text AS id, app_id, provider_id::text AS purpose FROM app_resources JOIN resources USING (resource_id)
        UNION ALL SELECT volume_id::text, app_id, concat(job_type, ' ', path) FROM volumes
    ) SELECT DISTINCT later.id FROM items later JOIN items earlier USING (app_id, purpose) WHERE earlier.id = ANY($1)";

/// Newest first.
pub(crate) async fn list(sql: &mut PgConnection) -> Result<Vec<InterimCopy>> {
    // A restored cluster has the rows of the former one, whose files it must leave alone.
    let rows = sqlx::query_as(
        "SELECT c.id, created_at, has_new_items, is_good, error FROM interim_copies c, backup_settings
         WHERE c.id LIKE '%-' || writer ORDER BY created_at DESC",
    );
    let mut copies = Vec::new();
    for (id, created_at, has_new_items, is_good, error) in rows.fetch_all(sql).await? {
        copies.push(InterimCopy { id, created_at, has_new_items, is_good, error });
    }
    Ok(copies)
}

pub(crate) async fn first_change_after(sql: &mut PgConnection, time: DateTime<Utc>) -> Result<Option<DateTime<Utc>>> {
    Ok(sqlx::query_scalar(FIRST_CHANGE).bind(time).fetch_one(sql).await?)
}

pub(crate) async fn successors(sql: &mut PgConnection, items: &BTreeSet<String>) -> Result<Vec<String>> {
    let items = Vec::from_iter(items.iter().cloned());
    Ok(sqlx::query_scalar(SUCCESSORS).bind(items).fetch_all(sql).await?)
}

pub(crate) async fn begin(sql: &mut PgConnection, copy: &InterimCopy) -> Result<()> {
    let insert = sqlx::query("INSERT INTO interim_copies VALUES ($1, $2, $3)");
    insert.bind(&copy.id).bind(copy.created_at).bind(copy.has_new_items).execute(sql).await?;
    Ok(())
}

pub(crate) async fn end(sql: &mut PgConnection, id: &str, error: &str) -> Result<()> {
    let update = sqlx::query("UPDATE interim_copies SET is_good = $2 = '', error = $2 WHERE id = $1");
    update.bind(id).bind(queries::one_line(error)).execute(sql).await?;
    Ok(())
}

pub(crate) async fn delete(sql: &mut PgConnection, id: &str) -> Result<()> {
    sqlx::query("DELETE FROM interim_copies WHERE id = $1").bind(id).execute(sql).await?;
    Ok(())
}
