//! Reads and writes the rows of `operations`.

use chrono::{DateTime, Utc};
use flynn_types::access::UnknownName;
use flynn_types::operation::Operation;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::record::Record;

/// Ended operations are only a history for people. An app's list is not paged, so it has to stay short.
const KEPT_PER_APP: i64 = 50;
/// As long as the events that an operation has caused.
const KEPT_DAYS: i32 = 90;

pub(crate) fn record(row: &PgRow) -> sqlx::Result<Record> {
    let state: &str = row.try_get("state")?;
    let operation = Operation {
        id: row.try_get::<Uuid, _>("operation_id")?.to_string(),
        app: row.try_get::<Uuid, _>("app_id")?.to_string(),
        kind: row.try_get("kind")?,
        description: row.try_get("description")?,
        author: row.try_get("author")?,
        state: state.parse().map_err(|err: UnknownName| sqlx::Error::Decode(err.into()))?,
        steps: row.try_get::<Json<_>, _>("steps")?.0,
        progress_bytes: row.try_get("progress_bytes")?,
        retry_reason: row.try_get("retry_reason")?,
        can_cancel: false,
        error: row.try_get("error")?,
        result: row.try_get::<Json<_>, _>("result")?.0,
        messages: row.try_get("messages")?,
        created_at: row.try_get::<DateTime<Utc>, _>("created_at")?.into(),
        ended_at: row.try_get::<Option<DateTime<Utc>>, _>("ended_at")?.map(Into::into),
    };
    Ok(Record {
        operation,
        data: row.try_get("data")?,
        is_cancelled: row.try_get("is_cancelled")?,
        is_irreversible: row.try_get("is_irreversible")?,
        attempts: row.try_get("attempts")?,
        term: row.try_get("term")?,
    })
}

/// Returns the operation as clients see it.
pub(crate) fn operation(row: &PgRow) -> sqlx::Result<Operation> {
    let record = record(row)?;
    Ok(Operation { can_cancel: record.can_undo(), ..record.operation })
}

/// Reads an operation, and keeps others from changing it until the transaction ends.
pub(crate) async fn lock(sql: &mut PgConnection, id: Uuid) -> sqlx::Result<Option<Record>> {
    let select = sqlx::query("SELECT * FROM operations WHERE operation_id = $1 FOR NO KEY UPDATE");
    select.bind(id).fetch_optional(sql).await?.as_ref().map(record).transpose()
}

/// Stores the changes to a record that [`lock`] has returned.
pub(crate) async fn update(sql: &mut PgConnection, id: Uuid, record: &Record) -> sqlx::Result<Operation> {
    let changed = &record.operation;
    let row = sqlx::query(
        "UPDATE operations SET state = $2, steps = $3, is_cancelled = $4, attempts = $5, retry_reason = $6,
           progress_bytes = $7, error = $8, messages = $9, ended_at = CASE WHEN $10 THEN coalesce(ended_at, now()) END
         WHERE operation_id = $1 RETURNING *",
    )
    .bind(id)
    .bind(changed.state.as_str())
    .bind(Json(&changed.steps))
    .bind(record.is_cancelled)
    .bind(record.attempts)
    .bind(storable(&changed.retry_reason))
    .bind(changed.progress_bytes)
    .bind(storable(&changed.error))
    .bind(changed.messages.iter().map(|message| storable(message)).collect::<Vec<_>>())
    .bind(changed.state.has_ended())
    .fetch_one(&mut *sql)
    .await?;

    if changed.state.has_ended() {
        sqlx::query("DELETE FROM operation_locks WHERE operation_id = $1").bind(id).execute(&mut *sql).await?;
        delete_old(sql, row.try_get("app_id")?).await?;
    }
    operation(&row)
}

/// A reason may quote a program's output. PostgreSQL refuses text with a zero byte, and the operation could then never end.
fn storable(text: &str) -> String {
    text.replace('\0', " ")
}

/// Runs whenever an operation ends, so that a cluster without operations has no such work.
async fn delete_old(sql: &mut PgConnection, app_id: Uuid) -> sqlx::Result<()> {
    let delete = sqlx::query(
        "DELETE FROM operations WHERE operation_id IN (
           SELECT operation_id FROM operations
           WHERE ended_at < now() - make_interval(days => $2) OR operation_id IN (
             SELECT operation_id FROM operations WHERE app_id = $1 AND ended_at IS NOT NULL
             ORDER BY ended_at DESC OFFSET $3)
           FOR UPDATE SKIP LOCKED)",
    );
    delete.bind(app_id).bind(KEPT_DAYS).bind(KEPT_PER_APP).execute(sql).await?;
    Ok(())
}
