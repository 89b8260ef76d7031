//! `archived_logs` and `archive_failures`.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use flynn_backup_plan::logs::times::{self, BaseCopy};
use flynn_backup_plan::logs::{Addition, Archived};
use flynn_store::{Result, all};
use flynn_types::backup::TimeRange;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

use crate::logged_databases;

fn archived(row: &PgRow) -> sqlx::Result<Archived> {
    Ok(Archived {
        id: row.try_get("id")?,
        instance: row.try_get("instance")?,
        series: row.try_get("series")?,
        origin: row.try_get("origin")?,
        is_base: row.try_get("is_base")?,
        position: row.try_get::<i64, _>("position")?.cast_unsigned(),
        file_start: row.try_get::<i64, _>("file_start")?.cast_unsigned(),
        at: row.try_get("at")?,
        usable_until: row.try_get("usable_until")?,
    })
}

/// Returns the servers that have any record.
pub(crate) async fn instances(sql: &mut PgConnection) -> Result<BTreeSet<String>> {
    let names: Vec<String> = sqlx::query_scalar("SELECT DISTINCT instance FROM archived_logs").fetch_all(sql).await?;
    Ok(names.into_iter().collect())
}

pub(crate) async fn list(sql: &mut PgConnection, instance: &str) -> Result<Vec<Archived>> {
    let rows = sqlx::query("SELECT * FROM archived_logs WHERE instance = $1 ORDER BY at");
    Ok(all(&rows.bind(instance).fetch_all(sql).await?, archived)?)
}

/// Keeps others from adding records of this server until the transaction ends.
pub(crate) async fn lock(sql: &mut PgConnection, instance: &str) -> Result<()> {
    let lock = sqlx::query("SELECT pg_advisory_xact_lock(hashtext('archived_logs'), hashtext($1))");
    lock.bind(instance).execute(sql).await?;
    Ok(())
}

pub(crate) async fn newest(sql: &mut PgConnection, instance: &str, is_base: bool) -> Result<Option<Archived>> {
    let row = sqlx::query(
        "SELECT * FROM archived_logs WHERE instance = $1 AND is_base = $2 ORDER BY at DESC, position DESC LIMIT 1",
    );
    Ok(row.bind(instance).bind(is_base).fetch_optional(sql).await?.as_ref().map(archived).transpose()?)
}

/// A piece that exists only gets the later time.
pub(crate) async fn save(sql: &mut PgConnection, addition: &Addition) -> Result<()> {
    let new = &addition.archived;
    let upsert = sqlx::query(
        "INSERT INTO archived_logs (id, instance, series, origin, is_base, position, file_start, at, size_bytes, gap_from, gap_reason)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, coalesce($11, '')) ON CONFLICT (id) DO UPDATE SET at = $8",
    );
    let upsert = upsert.bind(new.id).bind(&new.instance).bind(new.series).bind(&new.origin).bind(new.is_base);
    let upsert = upsert.bind(new.position.cast_signed()).bind(new.file_start.cast_signed()).bind(new.at);

    let (gap_from, gap_reason) = addition.gap.unzip();
    upsert.bind(addition.size_bytes.cast_signed()).bind(gap_from).bind(gap_reason).execute(sql).await?;
    Ok(())
}

/// Returns whether the log since a base copy is larger than that copy.
pub(crate) async fn is_outgrown(sql: &mut PgConnection, base: &Archived) -> Result<bool> {
    let query = sqlx::query_scalar(
        "SELECT coalesce(sum(size_bytes) > (SELECT size_bytes FROM archived_logs WHERE id = $1), false)
         FROM archived_logs WHERE series = $2 AND NOT is_base AND at > $3",
    );
    Ok(query.bind(base.id).bind(base.series).bind(base.at).fetch_one(sql).await?)
}

/// Oldest first. Reads no pieces, because the index asks all the time.
pub(crate) async fn base_copies(sql: &mut PgConnection, instance: &str) -> Result<Vec<BaseCopy>> {
    let rows = sqlx::query(
        "SELECT *, (SELECT max(at) FROM archived_logs WHERE series = base.series AND NOT is_base) AS log_end
         FROM archived_logs base WHERE instance = $1 AND is_base ORDER BY at",
    );
    let rows = rows.bind(instance).fetch_all(sql).await?;
    Ok(all(&rows, |row| Ok(BaseCopy { record: archived(row)?, log_end: row.try_get("log_end")? }))?)
}

/// Returns the times after `since` that can be restored, oldest first.
pub(crate) async fn ranges(sql: &mut PgConnection, instance: &str, since: DateTime<Utc>) -> Result<Vec<TimeRange>> {
    Ok(times::ranges(&base_copies(sql, instance).await?, since))
}

/// Returns a base copy, followed by the pieces that bring it to a time.
pub(crate) async fn needed_for(
    sql: &mut PgConnection,
    instance: &str,
    time: DateTime<Utc>,
) -> Result<Option<Vec<Archived>>> {
    Ok(times::needed_for(&list(sql, instance).await?, time))
}

pub(crate) async fn set_usable_until(sql: &mut PgConnection, id: Uuid, time: Option<DateTime<Utc>>) -> Result<()> {
    sqlx::query("UPDATE archived_logs SET usable_until = $2 WHERE id = $1").bind(id).bind(time).execute(sql).await?;
    Ok(())
}

pub(crate) async fn delete(sql: &mut PgConnection, id: Uuid) -> Result<()> {
    sqlx::query("DELETE FROM archived_logs WHERE id = $1").bind(id).execute(sql).await?;
    Ok(())
}

/// For another destination or key.
pub(crate) async fn forget_all(sql: &mut PgConnection) -> Result<()> {
    sqlx::raw_sql("DELETE FROM archived_logs; DELETE FROM archive_failures").execute(sql).await?;
    Ok(())
}

pub(crate) async fn record_outcome(
    sql: &mut PgConnection,
    instance: &str,
    is_base: bool,
    error: Option<String>,
) -> Result<()> {
    let statement = match error {
        Some(_) => {
            "INSERT INTO archive_failures VALUES ($1, $2, $3) ON CONFLICT (instance, is_base) DO UPDATE SET error = $3"
        }
        None => "DELETE FROM archive_failures WHERE instance = $1 AND is_base = $2 AND $3 IS NULL",
    };
    sqlx::query(statement).bind(instance).bind(is_base).bind(error).execute(sql).await?;
    Ok(())
}

/// Returns each instance with its error, unless a failover could still explain that.
pub(crate) async fn lasting_failures(sql: &mut PgConnection) -> Result<Vec<(String, String)>> {
    let query = "SELECT instance, min(error) FROM archive_failures WHERE since < now() - interval '1 min' GROUP BY 1";
    let mut failures: Vec<(String, String)> = sqlx::query_as(query).fetch_all(&mut *sql).await?;
    if !failures.is_empty() {
        let present = logged_databases::servers(sql).await?;
        failures.retain(|(instance, _)| present.contains(instance));
    }
    Ok(failures)
}
