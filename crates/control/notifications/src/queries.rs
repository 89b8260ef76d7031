//! `notification_channels`, `notification_settings` and `notification_ledger`.

use flynn_database::encryption::{decrypt_json, decrypt_text, encrypt_json, encrypt_text};
use flynn_store::{Columns as _, Result, all};
use flynn_types::notification::{Channel, NewChannel, NotificationSettings};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};

use crate::ledger::Ledger;

fn channel(row: &PgRow) -> sqlx::Result<Channel> {
    Ok(Channel {
        id: row.id("id")?,
        kind: row.parsed("kind")?,
        target: decrypt_text(row, "secret_target")?,
        team: row.or_default("team")?,
        topics: row.json("topics")?,
        secret: decrypt_text(row, "signing_key")?,
        last_attempt_at: row.time("last_attempt_at")?,
        last_error: row.try_get("last_error")?,
    })
}

/// Returns all channels with their secrets, oldest first.
pub(crate) async fn channels(sql: &mut PgConnection) -> Result<Vec<Channel>> {
    Ok(all(&sqlx::query("SELECT * FROM notification_channels ORDER BY created_at").fetch_all(sql).await?, channel)?)
}

pub(crate) async fn insert_channel(sql: &mut PgConnection, new: &NewChannel, secret: &str) -> Result<Channel> {
    let insert = sqlx::query(
        "INSERT INTO notification_channels (kind, team, topics, secret_target, signing_key)
         VALUES ($1, nullif($2, ''), $3, $4, $5) RETURNING *",
    );
    let insert = insert.bind(new.kind.as_str()).bind(&new.team).bind(Json(&new.topics));
    Ok(channel(&insert.bind(encrypt_text(&new.target)).bind(encrypt_text(secret)).fetch_one(sql).await?)?)
}

pub(crate) async fn delete_channel(sql: &mut PgConnection, id: &str) -> Result<()> {
    sqlx::query("DELETE FROM notification_channels WHERE id = $1::uuid").bind(id).execute(sql).await?;
    Ok(())
}

pub(crate) async fn record_attempt(sql: &mut PgConnection, id: &str, error: &str) -> Result<()> {
    let update =
        sqlx::query("UPDATE notification_channels SET last_attempt_at = now(), last_error = $2 WHERE id = $1::uuid");
    update.bind(id).bind(error).execute(sql).await?;
    Ok(())
}

pub(crate) async fn settings(sql: &mut PgConnection) -> Result<NotificationSettings> {
    let row = sqlx::query("SELECT settings FROM notification_settings").fetch_optional(sql).await?;
    Ok(row.map(|row| decrypt_json(&row, "settings")).transpose()?.unwrap_or_default())
}

pub(crate) async fn set_settings(sql: &mut PgConnection, settings: &NotificationSettings) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO notification_settings (settings) VALUES ($1) ON CONFLICT (id) DO UPDATE SET settings = $1",
    );
    upsert.bind(encrypt_json("settings", settings)).execute(sql).await?;
    Ok(())
}

pub(crate) async fn ledger(sql: &mut PgConnection) -> Result<Ledger> {
    Ok(sqlx::query("SELECT ledger FROM notification_ledger").fetch_one(sql).await?.json("ledger")?)
}

/// Returns `false` if another controller has saved this version or a later one.
pub(crate) async fn save_ledger(sql: &mut PgConnection, ledger: &Ledger) -> Result<bool> {
    let update = sqlx::query(
        "UPDATE notification_ledger SET ledger = $1
         WHERE coalesce(ledger->'version', '0') < $1->'version' OR ledger = $1",
    );
    Ok(update.bind(Json(ledger)).execute(sql).await?.rows_affected() > 0)
}
