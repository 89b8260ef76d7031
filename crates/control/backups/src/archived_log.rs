//! `archived_logs` and `archive_failures`.

use chrono::{DateTime, Utc};
use flynn_store::{Result, all};
use flynn_types::backup::TimeRange;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};
use uuid::Uuid;

/// A base copy, or a piece of a log. The migration explains the fields.
#[derive(Clone)]
pub(crate) struct Archived {
    pub(crate) id: Uuid,
    pub(crate) instance: String,
    pub(crate) series: Uuid,
    pub(crate) origin: String,
    pub(crate) is_base: bool,
    pub(crate) position: u64,
    pub(crate) file_start: u64,
    pub(crate) at: DateTime<Utc>,
}

/// The columns that no replay needs.
#[derive(Default)]
pub(crate) struct Details {
    pub(crate) size_bytes: u64,
    /// The end of the former series and the reason, in the first piece of the next.
    pub(crate) gap: Option<(DateTime<Utc>, &'static str)>,
}

impl Archived {
    pub(crate) fn object_name(&self) -> String {
        format!("logs/{}/{}/{}.gz.age", self.instance, self.series, self.id)
    }
}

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
    })
}

/// Returns the servers that have a log and the database of an app.
pub(crate) async fn instances(sql: &mut PgConnection) -> Result<Vec<String>> {
    let names = sqlx::query_scalar(
        "SELECT DISTINCT coalesce(substring(external_id FROM '^/instances/([^/]+)/'), 'postgres')
         FROM resources r JOIN providers p USING (provider_id) JOIN app_resources USING (resource_id) JOIN apps a USING (app_id)
         WHERE r.deleted_at IS NULL AND a.meta->>'flynn-system-app' IS DISTINCT FROM 'true'
           AND (external_id ~ '^/instances/flynn-(postgres|mariadb)-' OR p.url = 'http://postgres-api.discoverd/databases')",
    );
    Ok(names.fetch_all(sql).await?)
}

pub(crate) async fn newest(sql: &mut PgConnection, instance: &str, is_base: bool) -> Result<Option<Archived>> {
    let row = sqlx::query(
        "SELECT * FROM archived_logs WHERE instance = $1 AND is_base = $2 ORDER BY at DESC, position DESC LIMIT 1",
    );
    Ok(row.bind(instance).bind(is_base).fetch_optional(sql).await?.as_ref().map(archived).transpose()?)
}

/// A piece that exists only gets the later time.
pub(crate) async fn save(sql: &mut PgConnection, new: &Archived, details: &Details) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO archived_logs (id, instance, series, origin, is_base, position, file_start, at, size_bytes, gap_from, gap_reason)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, coalesce($11, '')) ON CONFLICT (id) DO UPDATE SET at = $8",
    );
    let upsert = upsert.bind(new.id).bind(&new.instance).bind(new.series).bind(&new.origin).bind(new.is_base);
    let upsert = upsert.bind(new.position.cast_signed()).bind(new.file_start.cast_signed()).bind(new.at);

    let (gap_from, gap_reason) = details.gap.unzip();
    upsert.bind(details.size_bytes.cast_signed()).bind(gap_from).bind(gap_reason).execute(sql).await?;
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

/// Returns the times after `since` that can be restored, oldest first, rounded inwards to seconds.
pub(crate) async fn ranges(sql: &mut PgConnection, instance: &str, since: DateTime<Utc>) -> Result<Vec<TimeRange>> {
    let rows = sqlx::query_as::<_, (DateTime<Utc>, DateTime<Utc>)>(
        "SELECT * FROM (
            SELECT date_trunc('second', greatest(min(at), $2)) + '1 s' AS first,
                   (SELECT date_trunc('second', max(at)) FROM archived_logs WHERE series = base.series AND NOT is_base) AS last
            FROM archived_logs base WHERE instance = $1 AND is_base GROUP BY series
         ) ranges WHERE first <= last ORDER BY first",
    );
    let rows = rows.bind(instance).bind(since).fetch_all(sql).await?;
    Ok(rows.into_iter().map(|(from, to)| TimeRange { from: from.into(), to: to.into() }).collect())
}

/// Returns the last base copy before a time, followed by the pieces up to that time. Returns no pieces if there is a gap.
pub(crate) async fn needed_for(sql: &mut PgConnection, instance: &str, time: DateTime<Utc>) -> Result<Vec<Archived>> {
    let rows = sqlx::query(
        "WITH base AS (SELECT * FROM archived_logs WHERE instance = $1 AND is_base AND at <= $2 ORDER BY at DESC LIMIT 1),
              pieces AS (SELECT p.* FROM archived_logs p JOIN base USING (series) WHERE NOT p.is_base AND p.position > base.position)
         SELECT * FROM base UNION ALL SELECT * FROM pieces WHERE position <= (SELECT min(position) FROM pieces WHERE at >= $2)
         ORDER BY position",
    );
    Ok(all(&rows.bind(instance).bind(time).fetch_all(sql).await?, archived)?)
}

/// Returns some of what no time after `limit` needs, base copies first.
pub(crate) async fn expired(sql: &mut PgConnection, limit: DateTime<Utc>) -> Result<Vec<Archived>> {
    let rows = sqlx::query(
        "SELECT old.* FROM archived_logs old JOIN (
            SELECT series, max(at) < $1 AS is_over,
                   max(at) FILTER (WHERE is_base AND at < $1) AS base_at,
                   max(position) FILTER (WHERE is_base AND at < $1) AS base_position
            FROM archived_logs GROUP BY series) kept USING (series)
         WHERE is_over OR CASE WHEN is_base THEN at < base_at ELSE position <= base_position END
         ORDER BY is_base DESC, at LIMIT 20000",
    );
    Ok(all(&rows.bind(limit).fetch_all(sql).await?, archived)?)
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
        let present = instances(sql).await?;
        failures.retain(|(instance, _)| present.contains(instance));
    }
    Ok(failures)
}
