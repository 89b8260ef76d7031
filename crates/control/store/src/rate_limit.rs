//! `rate_limits`: counts the messages that somebody has caused within an hour.

use sqlx::PgConnection;

use crate::error::Result;

/// Counts one more message, unless the hour has had `limit` of them. Returns whether it may be sent.
pub async fn admit(sql: &mut PgConnection, subject: &str, limit: i64) -> Result<bool> {
    let upsert = sqlx::query(
        "INSERT INTO rate_limits AS r SELECT $1, 1, now() WHERE $2 > 0 ON CONFLICT (subject) DO UPDATE
         SET count = CASE WHEN r.started_at < now() - interval '1 hour' THEN 1 ELSE r.count + 1 END,
           started_at = CASE WHEN r.started_at < now() - interval '1 hour' THEN now() ELSE r.started_at END
         WHERE r.count < $2 OR r.started_at < now() - interval '1 hour'",
    );
    Ok(upsert.bind(subject).bind(limit).execute(sql).await?.rows_affected() > 0)
}

pub async fn count(sql: &mut PgConnection, subject: &str) -> Result<i64> {
    let query = "SELECT count FROM rate_limits WHERE subject = $1 AND started_at >= now() - interval '1 hour'";
    Ok(sqlx::query_scalar(query).bind(subject).fetch_optional(sql).await?.unwrap_or_default())
}
