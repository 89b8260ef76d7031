//! Queries of the tables `volumes` and `copies`, which record where the replicas of each blob are.

use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_types::secret::Secret;
use sqlx::postgres::PgRow;
use sqlx::{FromRow, PgConnection, PgPool, Row as _};
use uuid::Uuid;

use super::placement::REPLICATION_FACTOR;
use crate::digest::HashAlgorithm;
use crate::files::Checksum;

/// A volume is up if its last heartbeat is at most this old: three intervals.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
/// A backup holds this advisory lock while it reads the blobs. No blob is removed from disk meanwhile.
pub(crate) const BACKUP_LOCK: (i32, i32) = (0x666c_796e, 0x6261_636b);
/// States of copies that can be read now, and of those that can be read while [`BACKUP_LOCK`] is held.
pub(crate) const READABLE: [&str; 1] = ["whole"];
pub(crate) const READABLE_FOR_BACKUP: [&str; 2] = ["whole", "removed"];
/// Held while a volume claims missing replicas, so that no two volumes claim the same blob.
const CLAIM_LOCK: (i32, i32) = (0x666c_796e, 0x636f_7079);

/// A row of `volumes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Volume {
    pub(crate) id: Uuid,
    pub(crate) host: String,
    /// The address of the instance that serves it.
    pub(crate) address: String,
    /// The bearer token for that instance.
    pub(crate) key: Secret,
    /// Bytes available for new blobs.
    pub(crate) free: u64,
    pub(crate) up: bool,
    /// It was unreachable for longer than `lost_after`, so its blobs are replicated elsewhere.
    pub(crate) lost: bool,
}

/// The values that an instance registers for its own volume.
#[derive(Clone, Debug)]
pub(super) struct Registration<'a> {
    pub(super) id: Uuid,
    pub(super) backend: &'a str,
    pub(super) host: &'a str,
    pub(super) address: &'a str,
    pub(super) key: &'a Secret,
}

/// The size and digest that `files` records for a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedChecksum {
    pub(crate) size: u64,
    pub(crate) sha512: Option<Vec<u8>>,
    pub(crate) sha256: Option<Vec<u8>>,
}

impl FromRow<'_, PgRow> for RecordedChecksum {
    fn from_row(row: &PgRow) -> Result<Self> {
        let size: i64 = row.try_get("size")?;
        Ok(Self { size: size.unsigned_abs(), sha512: row.try_get("sha512")?, sha256: row.try_get("sha256")? })
    }
}

impl RecordedChecksum {
    /// Returns the algorithm of the recorded digest.
    pub(crate) fn hash(&self) -> HashAlgorithm {
        if self.sha512.is_some() { HashAlgorithm::Sha512 } else { HashAlgorithm::Sha256 }
    }

    /// Whether a checksum, computed with [`RecordedChecksum::hash`], matches this one.
    pub(crate) fn matches(&self, checksum: &Checksum) -> bool {
        let expected = self.sha512.as_ref().or(self.sha256.as_ref());
        let same = |expected: &Vec<u8>| checksum.digest.as_ref().is_some_and(|digest| digest.bytes == *expected);
        checksum.size.unsigned_abs() == self.size && expected.is_none_or(same)
    }
}

type Result<T> = std::result::Result<T, sqlx::Error>;

impl FromRow<'_, PgRow> for Volume {
    fn from_row(row: &PgRow) -> Result<Self> {
        Ok(Self {
            id: row.try_get("volume_id")?,
            host: row.try_get("host")?,
            address: row.try_get("address")?,
            key: Secret::new(row.try_get("key")?),
            free: row.try_get::<i64, _>("free")?.try_into().unwrap_or(0),
            up: row.try_get("up")?,
            lost: row.try_get("lost")?,
        })
    }
}

const VOLUME_COLUMNS: &str = "v.volume_id, v.host, v.address, v.key, v.free, v.lost,
    v.serves AND v.seen_at > now() - make_interval(secs => $1) AS up";

/// Returns all volumes of a backend.
pub(super) async fn volumes(pool: &PgPool, backend: &str) -> Result<Vec<Volume>> {
    let query = format!("SELECT {VOLUME_COLUMNS} FROM volumes v WHERE backend = $2 ORDER BY volume_id");
    let query = sqlx::query_as(sqlx::AssertSqlSafe(query)).bind(HEARTBEAT_TIMEOUT.as_secs_f64()).bind(backend);
    query.fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Returns the volumes with a replica in one of `states`. Volumes that are up come first.
pub(crate) async fn holders(connection: &mut PgConnection, content: Uuid, states: &[&str]) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {VOLUME_COLUMNS} FROM copies c JOIN volumes v USING (volume_id)
         WHERE c.content_id = $2 AND c.state = ANY($3) ORDER BY up DESC, random()"
    );
    let query = sqlx::query_as(sqlx::AssertSqlSafe(query)).bind(HEARTBEAT_TIMEOUT.as_secs_f64()).bind(content);
    query.bind(states).fetch_all(connection).await
}

/// Records where a blob is about to be written.
pub(super) async fn reserve(pool: &PgPool, content: Uuid, volumes: &[Uuid]) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO copies (content_id, volume_id, state) SELECT $1, volume_id, 'arriving' FROM unnest($2) AS volume_id",
    );
    let insert = insert.bind(content).bind(volumes);
    insert.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Marks a blob's pending replicas as complete on the listed volumes, and as failed on all others. Returns how many
/// became complete.
pub(super) async fn record_upload(pool: &PgPool, content: Uuid, complete: &[Uuid]) -> Result<usize> {
    let update = sqlx::query_scalar::<_, bool>(
        "UPDATE copies SET state = CASE WHEN volume_id = ANY($2) THEN 'whole' ELSE 'failed' END
         WHERE content_id = $1 AND state = 'arriving' RETURNING state = 'whole'",
    );
    let update = update.bind(content).bind(complete);
    let states = update.fetch_all(&mut *flynn_database::acquire(pool).await?).await?;
    Ok(states.into_iter().filter(|complete| *complete).count())
}

/// Records whether restoring a replica succeeded.
pub(super) async fn record_restore(pool: &PgPool, content: Uuid, volume: Uuid, complete: bool) -> Result<()> {
    let update = sqlx::query(
        "UPDATE copies SET state = CASE WHEN $3 THEN 'whole' ELSE 'failed' END
         WHERE content_id = $1 AND volume_id = $2 AND state = 'arriving'",
    );
    let update = update.bind(content).bind(volume).bind(complete);
    update.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Marks all replicas of a blob for removal.
pub(super) async fn remove(pool: &PgPool, content: Uuid) -> Result<()> {
    let update = sqlx::query(
        "UPDATE copies SET state = CASE state WHEN 'arriving' THEN 'failed' ELSE 'removed' END, removed_at = clock_timestamp()
         WHERE content_id = $1 AND state IN ('arriving', 'whole')",
    );
    update.bind(content).execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Returns the blobs that a volume should remove now; none while a backup runs.
pub(super) async fn removable(pool: &PgPool, volume: Uuid, limit: i64) -> Result<Vec<Uuid>> {
    let mut connection = flynn_database::acquire(pool).await?;
    let removed = "SELECT content_id FROM copies WHERE volume_id = $1 AND state IN ('removed', 'failed') LIMIT $2";
    let removed = sqlx::query_scalar(removed).bind(volume).bind(limit).fetch_all(&mut *connection).await?;
    // The order matters: a backup that starts after this query no longer includes these blobs.
    let backup = sqlx::query_scalar(
        "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = $1::int::oid
             AND objid = $2::int::oid AND granted
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))",
    );
    let backup: bool = backup.bind(BACKUP_LOCK.0).bind(BACKUP_LOCK.1).fetch_one(&mut *connection).await?;
    Ok(if backup { Vec::new() } else { removed })
}

/// Deletes the rows of replicas whose files were removed.
pub(super) async fn forget(pool: &PgPool, volume: Uuid, contents: &[Uuid]) -> Result<()> {
    let delete = "DELETE FROM copies WHERE volume_id = $1 AND content_id = ANY($2) AND state IN ('removed', 'failed')";
    let delete = sqlx::query(delete).bind(volume).bind(contents);
    delete.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Registers a volume or updates its address. Returns whether it was registered before.
pub(super) async fn register(pool: &PgPool, own: &Registration<'_>, free: u64) -> Result<bool> {
    let mut transaction = flynn_database::begin(pool).await?;
    let was_registered = sqlx::query("SELECT FROM volumes WHERE volume_id = $1 FOR UPDATE").bind(own.id);
    let was_registered = was_registered.fetch_optional(&mut *transaction).await?.is_some();
    let upsert = sqlx::query(
        "INSERT INTO volumes (volume_id, backend, host, address, key, free, serves) VALUES ($1, $2, $3, $4, $5, $6, true)
         ON CONFLICT (volume_id) DO UPDATE SET backend = $2, host = $3, address = $4, key = $5, free = $6,
             serves = true, lost = false, seen_at = now()",
    );
    let upsert = upsert.bind(own.id).bind(own.backend).bind(own.host).bind(own.address).bind(own.key.expose());
    upsert.bind(i64::try_from(free).unwrap_or(i64::MAX)).execute(&mut *transaction).await?;
    // Their writers saw the previous process exit, so these uploads never finish.
    let arriving = sqlx::query("UPDATE copies SET state = 'failed' WHERE volume_id = $1 AND state = 'arriving'");
    arriving.bind(own.id).execute(&mut *transaction).await?;
    transaction.commit().await?;
    Ok(was_registered)
}

/// Records a heartbeat. Returns whether the volume was marked as lost, or `None` if it is no longer registered.
pub(super) async fn heartbeat(pool: &PgPool, volume: Uuid, free: u64) -> Result<Option<bool>> {
    let update = sqlx::query_scalar(
        "WITH before AS (SELECT lost FROM volumes WHERE volume_id = $1)
         UPDATE volumes SET seen_at = now(), free = $2, lost = false WHERE volume_id = $1
         RETURNING (SELECT lost FROM before)",
    );
    let update = update.bind(volume).bind(i64::try_from(free).unwrap_or(i64::MAX));
    update.fetch_optional(&mut *flynn_database::acquire(pool).await?).await
}

/// Records that the volume's instance is shutting down, so that peers no longer count it as up.
pub(super) async fn leave(pool: &PgPool, volume: Uuid) -> Result<()> {
    let update = sqlx::query("UPDATE volumes SET serves = false WHERE volume_id = $1").bind(volume);
    update.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Marks volumes without a heartbeat for `after` as lost. Returns their hosts.
///
/// The silence is measured up to the last heartbeat of `own`. Otherwise, an instance that stalls between its heartbeat
/// and this statement would mark itself, and all that stalled with it.
pub(super) async fn mark_lost(pool: &PgPool, backend: &str, own: Uuid, after: Duration) -> Result<Vec<String>> {
    let update = sqlx::query_scalar(
        "UPDATE volumes SET lost = true
         WHERE backend = $1 AND NOT lost
             AND seen_at < (SELECT seen_at FROM volumes WHERE volume_id = $2) - make_interval(secs => $3)
         RETURNING host",
    );
    let update = update.bind(backend).bind(own).bind(after.as_secs_f64());
    update.fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Marks the volumes of these hosts as lost, unless they serve. Returns whether one of them has replicas left.
pub(super) async fn mark_hosts_lost(pool: &PgPool, backend: &str, hosts: &[String]) -> Result<bool> {
    let update = sqlx::query_scalar(
        "WITH marked AS (UPDATE volumes SET lost = true WHERE backend = $1 AND host = ANY($2) AND NOT lost
                             AND NOT (serves AND seen_at > now() - make_interval(secs => $3)))
         SELECT EXISTS (SELECT FROM copies JOIN volumes USING (volume_id) WHERE backend = $1 AND host = ANY($2))",
    );
    let update = update.bind(backend).bind(hosts).bind(HEARTBEAT_TIMEOUT.as_secs_f64());
    update.fetch_one(&mut *flynn_database::acquire(pool).await?).await
}

/// Returns for each host how many blobs have their last replica there, not counting lost hosts and `without`.
pub(super) async fn single_copies(pool: &PgPool, backend: &str, without: &str) -> Result<Vec<(String, i64)>> {
    let query = sqlx::query_as(
        "SELECT host, count(*) FROM (
             SELECT coalesce(min(host) FILTER (WHERE NOT lost AND host <> $2), min(host) FILTER (WHERE host = $2)) AS host
             FROM copies JOIN volumes USING (volume_id) WHERE backend = $1 AND state = 'whole'
                 AND EXISTS (SELECT FROM files WHERE external_id = content_id AND deleted_at IS NULL)
             GROUP BY content_id HAVING count(DISTINCT host) FILTER (WHERE NOT lost AND host <> $2) < 2
         ) AS single WHERE host IS NOT NULL GROUP BY host",
    );
    query.bind(backend).bind(without).fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Returns the names of the apps' build caches that a volume has.
pub(super) async fn build_caches(pool: &PgPool, volume: Uuid) -> Result<Vec<String>> {
    let query = sqlx::query_scalar(
        r"SELECT name FROM files JOIN copies ON content_id = external_id
          WHERE volume_id = $1 AND deleted_at IS NULL AND name ~ '^/[0-9a-f-]{36}-cache\.tgz$'",
    );
    query.bind(volume).fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Deletes the rows of lost replicas that are incomplete or that enough other hosts have. If such a volume returns, it
/// removes the files.
pub(super) async fn forget_lost(pool: &PgPool, backend: &str) -> Result<()> {
    let delete = sqlx::query(
        "DELETE FROM copies c USING volumes v WHERE v.volume_id = c.volume_id AND v.lost AND v.backend = $1
             AND (c.state <> 'whole' OR (SELECT count(DISTINCT other.host)
                  FROM copies o JOIN volumes other USING (volume_id)
                  WHERE o.content_id = c.content_id AND o.state = 'whole' AND NOT other.lost) >= $2)",
    );
    let delete = delete.bind(backend).bind(REPLICATION_FACTOR as i64);
    delete.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Claims up to `limit` under-replicated blobs that this host lacks and has room for.
pub(super) async fn claim(pool: &PgPool, own: &Registration<'_>, free: u64, limit: i64) -> Result<Vec<Uuid>> {
    let mut transaction = flynn_database::begin(pool).await?;
    let lock = sqlx::query("SELECT pg_advisory_xact_lock($1, $2)").bind(CLAIM_LOCK.0).bind(CLAIM_LOCK.1);
    lock.execute(&mut *transaction).await?;
    let insert = sqlx::query_scalar(
        "INSERT INTO copies (content_id, volume_id, state)
         SELECT content_id, $1, 'arriving' FROM (
             SELECT c.content_id FROM copies c JOIN volumes v USING (volume_id)
             WHERE v.backend = $2 AND NOT v.lost AND c.state IN ('arriving', 'whole') GROUP BY c.content_id
             HAVING count(DISTINCT v.host) < $3 AND NOT bool_or(v.host = $4)
                AND bool_or(c.state = 'whole' AND v.serves AND v.seen_at > now() - make_interval(secs => $5))
         ) AS short
         JOIN files f ON f.external_id = short.content_id AND f.backend = $2 AND f.deleted_at IS NULL
         WHERE f.size < $6 LIMIT $7
         ON CONFLICT DO NOTHING RETURNING content_id",
    );
    let insert = insert
        .bind(own.id)
        .bind(own.backend)
        .bind(REPLICATION_FACTOR as i64)
        .bind(own.host)
        .bind(HEARTBEAT_TIMEOUT.as_secs_f64());
    let insert = insert.bind(i64::try_from(free).unwrap_or(i64::MAX)).bind(limit);
    let claimed = insert.fetch_all(&mut *transaction).await?;
    transaction.commit().await?;
    Ok(claimed)
}

/// Returns a blob's recorded size and digest, or `None` if no file refers to it any more.
pub(crate) async fn recorded(connection: &mut PgConnection, content: Uuid) -> Result<Option<RecordedChecksum>> {
    let query = sqlx::query_as(
        "SELECT coalesce(size, 0) AS size, sha512, sha256 FROM files WHERE external_id = $1 AND deleted_at IS NULL LIMIT 1",
    );
    query.bind(content).fetch_optional(connection).await
}

/// Returns the next blobs that a file may have referred to since `started_at`. They stay readable while [`BACKUP_LOCK`]
/// is held.
pub(crate) async fn for_backup(
    connection: &mut PgConnection,
    started_at: DateTime<Utc>,
    after: Uuid,
    limit: i64,
) -> Result<Vec<Uuid>> {
    // Times in `files` are the start times of transactions, which are short.
    let query = sqlx::query_scalar(
        "SELECT DISTINCT content_id FROM copies c WHERE content_id > $2 AND (
             c.state = 'removed' AND c.removed_at > $1
             OR c.state = 'whole' AND EXISTS (SELECT FROM files f WHERE f.external_id = c.content_id
                AND (f.deleted_at IS NULL OR f.deleted_at BETWEEN $1 - interval '5 min' AND now())))
         ORDER BY content_id LIMIT $3",
    );
    query.bind(started_at).bind(after).bind(limit).fetch_all(connection).await
}

/// Marks this volume's replicas as removed where enough other hosts that are up have the complete blob.
pub(super) async fn remove_surplus(pool: &PgPool, own: &Registration<'_>) -> Result<u64> {
    let mut transaction = flynn_database::begin(pool).await?;
    // One volume at a time: otherwise two could each rely on the other's replica.
    let lock = sqlx::query("SELECT pg_advisory_xact_lock($1, $2)").bind(CLAIM_LOCK.0).bind(CLAIM_LOCK.1);
    lock.execute(&mut *transaction).await?;
    let update = sqlx::query(
        "UPDATE copies SET state = 'removed', removed_at = clock_timestamp()
         WHERE volume_id = $1 AND state = 'whole' AND content_id IN (
             SELECT c.content_id FROM copies c JOIN volumes v USING (volume_id)
             WHERE v.backend = $2 AND v.host <> $3 AND c.state = 'whole' AND NOT v.lost AND v.serves
               AND v.seen_at > now() - make_interval(secs => $4)
             GROUP BY c.content_id HAVING count(DISTINCT v.host) >= $5)",
    );
    let update = update
        .bind(own.id)
        .bind(own.backend)
        .bind(own.host)
        .bind(HEARTBEAT_TIMEOUT.as_secs_f64())
        .bind(REPLICATION_FACTOR as i64);
    let remove_surplus = update.execute(&mut *transaction).await?.rows_affected();
    transaction.commit().await?;
    Ok(remove_surplus)
}

/// Returns the blobs recorded for a volume, and whether each is complete.
pub(super) async fn on_volume(pool: &PgPool, volume: Uuid) -> Result<Vec<(Uuid, bool)>> {
    let query = sqlx::query_as("SELECT content_id, state = 'whole' FROM copies WHERE volume_id = $1").bind(volume);
    query.fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Deletes the rows of complete replicas whose files are missing, so that they are restored.
pub(super) async fn forget_missing(pool: &PgPool, volume: Uuid, contents: &[Uuid]) -> Result<u64> {
    let delete = "DELETE FROM copies WHERE volume_id = $1 AND content_id = ANY($2) AND state = 'whole'";
    let delete = sqlx::query(delete).bind(volume).bind(contents);
    Ok(delete.execute(&mut *flynn_database::acquire(pool).await?).await?.rows_affected())
}

/// Records replicas for those of these blobs that a file refers to. Returns how many.
pub(super) async fn adopt(pool: &PgPool, own: &Registration<'_>, contents: &[Uuid]) -> Result<u64> {
    let insert = sqlx::query(
        "INSERT INTO copies (content_id, volume_id, state)
         SELECT DISTINCT external_id, $1::uuid, 'whole' FROM files
         WHERE external_id = ANY($2) AND backend = $3 AND deleted_at IS NULL
         ON CONFLICT DO NOTHING",
    );
    let insert = insert.bind(own.id).bind(contents).bind(own.backend);
    Ok(insert.execute(&mut *flynn_database::acquire(pool).await?).await?.rows_affected())
}
