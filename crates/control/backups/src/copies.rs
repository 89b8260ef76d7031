//! `backup_copies`, and the items that lie in the archive of a backup instead of a file of their own.

use flynn_backup::complete::ListedItem;
use flynn_backup_plan::copies::{BackupLocation, FileName, MISSING, StoredCopy, with_archives};
use flynn_database::encryption::{decrypt_json, encrypt_json};
use flynn_destination::restic::Snapshot;
use flynn_store::{Columns as _, Result, all};
use flynn_types::backup::{BackupCopy, Contents, CopyState, StoredBackup};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};

use crate::queries;

fn stored_copy(row: &PgRow) -> sqlx::Result<StoredCopy> {
    let mut summary = BackupCopy::default();
    summary.backup = row.try_get("backup_id")?;
    summary.kind = row.parsed("kind")?;
    summary.item = row.id("item")?;
    summary.description = row.try_get("description")?;
    summary.state = row.parsed("state")?;
    summary.created_at = row.time("created_at")?.unwrap_or_default();
    summary.size_bytes = row.try_get::<i64, _>("size_bytes")?.unsigned_abs();
    summary.error = row.try_get("error")?;
    if row.try_get("is_missing")? {
        (summary.state, summary.error) = (CopyState::Missing, MISSING.to_owned());
    }

    let contents: Contents = row.json("contents")?;
    summary.left_out.clone_from(&contents.left_out);

    Ok(StoredCopy {
        summary,
        contents,
        // An earlier version leaves this column out when it rotates the key. One such row must not stop all backups.
        place: decrypt_json(row, "place").unwrap_or_default(),
        snapshot: row.try_get::<Option<Json<Snapshot>>, _>("snapshot")?.map(|json| json.0),
        has_own_file: true,
        gone_since: row.try_get("gone_since")?,
    })
}

/// Returns the copies of all backups, newest first. With `items`, returns only the copies of those.
pub(crate) async fn list(sql: &mut PgConnection, items: Option<&[String]>) -> Result<Vec<StoredCopy>> {
    let rows = sqlx::query("SELECT * FROM backup_copies WHERE $1::text[] IS NULL OR item = ANY($1::uuid[])");
    let own_files = all(&rows.bind(items).fetch_all(&mut *sql).await?, stored_copy)?;

    let records = queries::list(sql).await?;
    let mut contents_by_backup = queries::contents(sql).await?;
    let mut backups = Vec::new();
    for record in records {
        // The backup may have expired between the two queries.
        let contents = contents_by_backup.remove(&record.backup.id).unwrap_or_default();
        backups.push((record, contents));
    }

    let mut copies = with_archives(own_files, backups);
    copies.retain(|copy| copy.has_own_file || items.is_none_or(|items| items.contains(&copy.summary.item)));
    Ok(copies)
}

/// Returns the ids of the volumes that an app has, or has had.
pub(crate) async fn volumes_of_app(sql: &mut PgConnection, app_id: &str) -> Result<Vec<String>> {
    let query = sqlx::query_scalar("SELECT volume_id::text FROM volumes WHERE app_id = $1::uuid");
    Ok(query.bind(app_id).fetch_all(sql).await?)
}

pub(crate) async fn begin(
    sql: &mut PgConnection,
    backup: &StoredBackup,
    item: &ListedItem,
    place: &BackupLocation,
) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO backup_copies (backup_id, created_at, item, kind, description, place) VALUES ($1, $2, $3::uuid, $4, $5, $6)",
    );
    let insert = insert.bind(&backup.id).bind(backup.created_at.0).bind(&item.id).bind(item.kind.as_str());
    insert.bind(&item.description).bind(encrypt_json("place", place)).execute(sql).await?;
    Ok(())
}

pub(crate) async fn set_contents(
    sql: &mut PgConnection,
    name: FileName<'_>,
    contents: &Contents,
    size_bytes: u64,
) -> Result<()> {
    let update =
        sqlx::query("UPDATE backup_copies SET contents = $3, size_bytes = $4 WHERE backup_id = $1 AND item = $2::uuid");
    update.bind(name.backup).bind(name.item).bind(Json(contents)).bind(size_bytes.cast_signed()).execute(sql).await?;
    Ok(())
}

pub(crate) async fn set_snapshot(
    sql: &mut PgConnection,
    name: FileName<'_>,
    snapshot: Option<&Snapshot>,
) -> Result<()> {
    let update = sqlx::query("UPDATE backup_copies SET snapshot = $3 WHERE backup_id = $1 AND item = $2::uuid");
    update.bind(name.backup).bind(name.item).bind(snapshot.map(Json)).execute(sql).await?;
    Ok(())
}

/// Leaves out a copy that still waits for its result.
pub(crate) async fn set_error_in_repository(
    sql: &mut PgConnection,
    item: &str,
    repository: &str,
    error: &str,
) -> Result<()> {
    let update = sqlx::query(
        "UPDATE backup_copies SET error = $3
         WHERE item = $1::uuid AND snapshot->>'repository' = $2 AND (state = 'good' OR (state <> 'failed' AND error <> ''))",
    );
    update.bind(item).bind(repository).bind(queries::one_line(error)).execute(sql).await?;
    Ok(())
}

/// Changes nothing once the copy has a result, which the successor of a deposed controller may have recorded.
pub(crate) async fn set_state(sql: &mut PgConnection, name: FileName<'_>, state: CopyState, error: &str) -> Result<()> {
    let update = sqlx::query(
        "UPDATE backup_copies SET state = $3, error = $4
         WHERE backup_id = $1 AND item = $2::uuid AND state IN ('writing', 'stored') AND error = ''",
    );
    update.bind(name.backup).bind(name.item).bind(state.as_str()).bind(queries::one_line(error)).execute(sql).await?;
    Ok(())
}

/// Takes back the verdict of a proof, because the file has changed since.
pub(crate) async fn set_damaged(sql: &mut PgConnection, name: FileName<'_>, reason: &str) -> Result<()> {
    let update = sqlx::query(
        "UPDATE backup_copies SET state = 'unproven', error = $3
         WHERE backup_id = $1 AND item = $2::uuid AND state IN ('good', 'stored')",
    );
    update.bind(name.backup).bind(name.item).bind(queries::one_line(reason)).execute(sql).await?;
    Ok(())
}

/// Records this error for every copy that has no result yet. Complete copies stay usable.
pub(crate) async fn end_unfinished(sql: &mut PgConnection, error: &str) -> Result<()> {
    let update = sqlx::query(
        "UPDATE backup_copies SET error = $1, state = CASE state WHEN 'writing' THEN 'failed' ELSE state END
         WHERE state IN ('writing', 'stored') AND error = ''",
    );
    update.bind(error).execute(sql).await?;
    Ok(())
}

/// Records which items still exist.
pub(crate) async fn note_present(sql: &mut PgConnection, items: &[&str]) -> Result<()> {
    let update = sqlx::query(
        "UPDATE backup_copies SET gone_since = CASE WHEN gone_since IS NULL THEN now() END
         WHERE (gone_since IS NULL) <> (item IN (SELECT unnest($1::text[])::uuid))",
    );
    update.bind(items).execute(&mut *sql).await?;

    // A lost database gets no new copies. It keeps its last good one until a week after its resource was removed.
    let renew = "UPDATE backup_copies SET gone_since = now()
        WHERE item IN (SELECT resource_id FROM lost_tenants JOIN resources USING (resource_id) WHERE deleted_at IS NULL)";
    sqlx::query(renew).execute(sql).await?;
    Ok(())
}

/// Also takes the name of a backup's own archive.
pub(crate) async fn set_missing(sql: &mut PgConnection, name: FileName<'_>, is_missing: bool) -> Result<()> {
    let statement = match name.item {
        Some(_) => "UPDATE backup_copies SET is_missing = $3 WHERE backup_id = $1 AND item = $2::uuid",
        None => "UPDATE stored_backups SET is_missing = $3 WHERE id = $1 AND $2::text IS NULL",
    };
    sqlx::query(statement).bind(name.backup).bind(name.item).bind(is_missing).execute(sql).await?;
    Ok(())
}

pub(crate) async fn set_place(
    sql: &mut PgConnection,
    name: FileName<'_>,
    place: Option<&BackupLocation>,
) -> Result<()> {
    let Some(item) = name.item else { return queries::set_place(sql, name.backup, place).await };
    let update = sqlx::query("UPDATE backup_copies SET place = $3 WHERE backup_id = $1 AND item = $2::uuid");
    update.bind(name.backup).bind(item).bind(encrypt_json("place", &place)).execute(sql).await?;
    Ok(())
}

pub(crate) async fn delete(sql: &mut PgConnection, name: FileName<'_>) -> Result<()> {
    let Some(item) = name.item else { return queries::delete(sql, name.backup).await };
    let delete = sqlx::query("DELETE FROM backup_copies WHERE backup_id = $1 AND item = $2::uuid");
    delete.bind(name.backup).bind(item).execute(sql).await?;
    Ok(())
}

/// Returns whether a backup has a copy that is not good, although the item's copy before it was.
pub(crate) async fn has_new_failure(sql: &mut PgConnection, backup: &str) -> Result<bool> {
    let query = sqlx::query_scalar(
        "SELECT EXISTS (SELECT FROM backup_copies c WHERE backup_id = $1 AND (error <> '' OR is_missing) AND coalesce((
           SELECT error = '' AND NOT is_missing FROM backup_copies WHERE item = c.item AND backup_id < $1
           ORDER BY backup_id DESC LIMIT 1), true))",
    );
    Ok(query.bind(backup).fetch_one(sql).await?)
}

/// Returns the description of each item whose last copy is not good, with the reason.
pub(crate) async fn problems(sql: &mut PgConnection) -> Result<Vec<(String, String)>> {
    Ok(sqlx::query_as("SELECT DISTINCT description, reason FROM backup_problems ORDER BY 1").fetch_all(sql).await?)
}
