//! `backup_settings` and `stored_backups`.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use flynn_backup_plan::copies::{BackupLocation, MISSING, Record};
use flynn_database::encryption::{decrypt_json, encrypt_json};
use flynn_store::{AppUuid, Columns as _, ReleaseUuid, Result, all};
use flynn_types::backup::{BackupOptions, BackupSettings, BackupState, Contents, StoredBackup};
use flynn_types::controller::Processes;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};

pub(crate) struct Plan {
    pub(crate) settings: BackupSettings,
    pub(crate) scheduled_after: DateTime<Utc>,
    pub(crate) expected_since: DateTime<Utc>,
}

pub(crate) async fn plan(sql: &mut PgConnection) -> Result<Plan> {
    let row = sqlx::query("TABLE backup_settings").fetch_one(sql).await?;
    let settings = decrypt_json(&row, "settings")?;
    Ok(Plan {
        settings,
        scheduled_after: row.try_get("scheduled_after")?,
        expected_since: row.try_get("expected_since")?,
    })
}

/// Returns the end of the ids of this cluster's backups.
pub(crate) async fn writer(sql: &mut PgConnection) -> Result<String> {
    Ok(sqlx::query_scalar("SELECT writer FROM backup_settings").fetch_one(sql).await?)
}

pub(crate) async fn set_settings(sql: &mut PgConnection, settings: &BackupSettings) -> Result<()> {
    let update =
        sqlx::query("UPDATE backup_settings SET settings = $1, scheduled_after = now(), expected_since = now()");
    update.bind(encrypt_json("settings", settings)).execute(sql).await?;
    Ok(())
}

/// Times of the schedule that have passed are over, also those that came during a long backup.
pub(crate) async fn advance_schedule(sql: &mut PgConnection) -> Result<()> {
    sqlx::query("UPDATE backup_settings SET scheduled_after = greatest(scheduled_after, now())").execute(sql).await?;
    Ok(())
}

fn record(row: &PgRow) -> sqlx::Result<Record> {
    let place: Option<BackupLocation> = decrypt_json(row, "place")?;
    let archive_bytes = row.try_get::<i64, _>("size_bytes")?.unsigned_abs();
    let mut backup = StoredBackup {
        id: row.try_get("id")?,
        state: row.parsed("state")?,
        created_at: row.time("created_at")?.unwrap_or_default(),
        size_bytes: archive_bytes + row.try_get::<i64, _>("copy_bytes")?.unsigned_abs(),
        place: place.as_ref().map_or("", BackupLocation::name).to_owned(),
        error: row.try_get("error")?,
        left_out: row.try_get("left_out")?,
    };

    // Earlier clients could not read another state.
    let is_missing = row.try_get("is_missing")?;
    if is_missing {
        (backup.state, backup.error) = (BackupState::Failed, MISSING.to_owned());
    }
    let options = BackupOptions { without_volumes: row.try_get("without_volumes")? };
    Ok(Record { backup, options, place, archive_bytes, is_missing })
}

/// Newest first.
pub(crate) async fn list(sql: &mut PgConnection) -> Result<Vec<Record>> {
    let rows = sqlx::query(
        "SELECT id, state, created_at, without_volumes, place, size_bytes, error, left_out, is_missing,
           (SELECT coalesce(sum(size_bytes), 0)::bigint FROM backup_copies WHERE backup_id = b.id) AS copy_bytes
         FROM stored_backups b ORDER BY created_at DESC",
    );
    Ok(all(&rows.fetch_all(sql).await?, record)?)
}

/// Adds a waiting backup, or joins the one that waits already.
pub(crate) async fn request(sql: &mut PgConnection, options: BackupOptions) -> Result<Record> {
    // Ids have whole seconds.
    let insert = sqlx::query(
        "INSERT INTO stored_backups (id, created_at, without_volumes)
         SELECT to_char(start AT TIME ZONE 'UTC', 'YYYY-MM-DD\"_\"HH24MISS-') || writer, start, $1
         FROM backup_settings, greatest(now(), (SELECT max(created_at) + '1 s' FROM stored_backups)) start
         ON CONFLICT (state) WHERE state = 'waiting' DO UPDATE SET without_volumes = stored_backups.without_volumes AND $1
         RETURNING *, 0::bigint AS copy_bytes",
    );
    Ok(record(&insert.bind(options.without_volumes).fetch_one(sql).await?)?)
}

/// A final state never changes, and only a waiting backup begins to be written. Returns `false` if nothing has changed.
pub(crate) async fn set_state(sql: &mut PgConnection, id: &str, state: BackupState, error: &str) -> Result<bool> {
    let update = sqlx::query(
        "UPDATE stored_backups SET state = $2, error = $3
         WHERE id = $1 AND (state = 'waiting' OR state IN ('writing', 'proving') AND $2 <> 'writing')",
    );
    Ok(update.bind(id).bind(state.as_str()).bind(one_line(error)).execute(sql).await?.rows_affected() > 0)
}

/// Shortens the output of a database's tool for a record.
pub(crate) fn one_line(text: &str) -> String {
    format!("{:.2000}", text.replace(char::is_control, " "))
}

pub(crate) async fn add_left_out(sql: &mut PgConnection, id: &str, text: &str) -> Result<()> {
    let update = sqlx::query("UPDATE stored_backups SET left_out = array_append(left_out, $2) WHERE id = $1");
    update.bind(id).bind(one_line(text)).execute(sql).await?;
    Ok(())
}

pub(crate) async fn set_place(sql: &mut PgConnection, id: &str, place: Option<&BackupLocation>) -> Result<()> {
    sqlx::query("UPDATE stored_backups SET place = $2 WHERE id = $1")
        .bind(id)
        .bind(encrypt_json("place", &place))
        .execute(sql)
        .await?;
    Ok(())
}

pub(crate) async fn set_contents(sql: &mut PgConnection, id: &str, contents: &Contents, size_bytes: u64) -> Result<()> {
    let update = sqlx::query("UPDATE stored_backups SET contents = $2, left_out = $3, size_bytes = $4 WHERE id = $1");
    update.bind(id).bind(Json(contents)).bind(&contents.left_out).bind(size_bytes.cast_signed()).execute(sql).await?;
    Ok(())
}

/// Returns the contents of each backup's own archive, by the backup's id.
pub(crate) async fn contents(sql: &mut PgConnection) -> Result<BTreeMap<String, Contents>> {
    let rows = sqlx::query("SELECT id, contents FROM stored_backups").fetch_all(sql).await?;
    Ok(all(&rows, |row| Ok((row.try_get("id")?, row.json("contents")?)))?.into_iter().collect())
}

pub(crate) async fn delete(sql: &mut PgConnection, id: &str) -> Result<()> {
    sqlx::query("DELETE FROM stored_backups WHERE id = $1").bind(id).execute(sql).await?;
    Ok(())
}

/// Returns the size of the controller's own database.
pub(crate) async fn controller_bytes(sql: &mut PgConnection) -> Result<u64> {
    let bytes: i64 = sqlx::query_scalar("SELECT pg_database_size(current_database())").fetch_one(sql).await?;
    Ok(bytes.unsigned_abs())
}

/// Removes and returns one of the formations that a bootstrap has held back.
pub(crate) async fn take_held_formation(
    sql: &mut PgConnection,
) -> Result<Option<(AppUuid, ReleaseUuid, Json<Processes>)>> {
    let delete = "DELETE FROM held_formations WHERE ctid = (SELECT ctid FROM held_formations LIMIT 1) RETURNING *";
    Ok(sqlx::query_as(delete).fetch_optional(sql).await?)
}
