//! The tables `volumes` and `copies`: who has which content.

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::postgres::PgRow;
use sqlx::{FromRow, PgConnection, PgPool, Row as _};
use uuid::Uuid;

use super::place::COPIES;
use crate::digest::Hash;
use crate::files::Measured;

/// A volume counts as up when its blob store said so within this time: three beats.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
/// While somebody holds this advisory lock, no content is removed from a disk: a backup reads them all.
pub(crate) const BACKUP_LOCK: (i32, i32) = (0x666c_796e, 0x6261_636b);
/// States of copies that can be read now, and of those that can be read while [`BACKUP_LOCK`] is held.
pub(crate) const READABLE: [&str; 1] = ["whole"];
pub(crate) const READABLE_FOR_BACKUP: [&str; 2] = ["whole", "removed"];
/// Held while missing copies are shared out, so that no two volumes take the same content.
const CLAIM_LOCK: (i32, i32) = (0x666c_796e, 0x636f_7079);

/// A volume, as all instances of the blob store know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Volume {
    pub(crate) id: Uuid,
    pub(crate) host: String,
    /// Where the blob store that has it is reached.
    pub(crate) address: String,
    /// What that one wants to be asked with.
    pub(crate) key: String,
    /// Bytes that new contents may take.
    pub(crate) free: u64,
    pub(crate) up: bool,
    /// It has been away for so long that its contents are copied anew.
    pub(crate) lost: bool,
}

/// What the row of one's own volume says.
#[derive(Clone, Debug)]
pub(super) struct Own<'a> {
    pub(super) id: Uuid,
    pub(super) backend: &'a str,
    pub(super) host: &'a str,
    pub(super) address: &'a str,
    pub(super) key: &'a str,
}

/// What a content must be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recorded {
    pub(crate) size: u64,
    pub(crate) sha512: Option<Vec<u8>>,
    pub(crate) sha256: Option<Vec<u8>>,
}

impl FromRow<'_, PgRow> for Recorded {
    fn from_row(row: &PgRow) -> Result<Self> {
        let size: i64 = row.try_get("size")?;
        Ok(Self { size: size.unsigned_abs(), sha512: row.try_get("sha512")?, sha256: row.try_get("sha256")? })
    }
}

impl Recorded {
    /// What the digest is made with.
    pub(crate) fn hash(&self) -> Hash {
        if self.sha512.is_some() { Hash::Sha512 } else { Hash::Sha256 }
    }

    /// Whether a content is this one, by what was measured of it with [`Recorded::hash`].
    pub(crate) fn is(&self, measured: &Measured) -> bool {
        let expected = self.sha512.as_ref().or(self.sha256.as_ref());
        let same = |expected: &Vec<u8>| measured.digest.as_ref().is_some_and(|digest| digest.bytes == *expected);
        measured.size.unsigned_abs() == self.size && expected.is_none_or(same)
    }
}

type Result<T> = std::result::Result<T, sqlx::Error>;

impl FromRow<'_, PgRow> for Volume {
    fn from_row(row: &PgRow) -> Result<Self> {
        Ok(Self {
            id: row.try_get("volume_id")?,
            host: row.try_get("host")?,
            address: row.try_get("address")?,
            key: row.try_get("key")?,
            free: row.try_get::<i64, _>("free")?.try_into().unwrap_or(0),
            up: row.try_get("up")?,
            lost: row.try_get("lost")?,
        })
    }
}

const VOLUME: &str = "v.volume_id, v.host, v.address, v.key, v.free, v.lost,
    v.serves AND v.seen_at > now() - make_interval(secs => $1) AS up";

/// All volumes of a backend.
pub(super) async fn volumes(pool: &PgPool, backend: &str) -> Result<Vec<Volume>> {
    let query = format!("SELECT {VOLUME} FROM volumes v WHERE backend = $2 ORDER BY volume_id");
    let query = sqlx::query_as(sqlx::AssertSqlSafe(query)).bind(HEARTBEAT_TIMEOUT.as_secs_f64()).bind(backend);
    query.fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Volumes that have a whole content, those that are up first. `states` are those of copies that do.
pub(crate) async fn holders(connection: &mut PgConnection, content: Uuid, states: &[&str]) -> Result<Vec<Volume>> {
    let query = format!(
        "SELECT {VOLUME} FROM copies c JOIN volumes v USING (volume_id)
         WHERE c.content_id = $2 AND c.state = ANY($3) ORDER BY up DESC, random()"
    );
    let query = sqlx::query_as(sqlx::AssertSqlSafe(query)).bind(HEARTBEAT_TIMEOUT.as_secs_f64()).bind(content);
    query.bind(states).fetch_all(connection).await
}

/// Notes where a content is about to be written.
pub(super) async fn expect(pool: &PgPool, content: Uuid, volumes: &[Uuid]) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO copies (content_id, volume_id, state) SELECT $1, volume_id, 'arriving' FROM unnest($2) AS volume_id",
    );
    let insert = insert.bind(content).bind(volumes);
    insert.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Notes which volumes have a content whole. What others have of it is of no use. Returns how many were still expected to.
pub(super) async fn arrived(pool: &PgPool, content: Uuid, whole: &[Uuid]) -> Result<usize> {
    let update = sqlx::query_scalar::<_, bool>(
        "UPDATE copies SET state = CASE WHEN volume_id = ANY($2) THEN 'whole' ELSE 'failed' END
         WHERE content_id = $1 AND state = 'arriving' RETURNING state = 'whole'",
    );
    let update = update.bind(content).bind(whole);
    let states = update.fetch_all(&mut *flynn_database::acquire(pool).await?).await?;
    Ok(states.into_iter().filter(|whole| *whole).count())
}

/// Notes how the restoring of one copy ended.
pub(super) async fn restored(pool: &PgPool, content: Uuid, volume: Uuid, whole: bool) -> Result<()> {
    let update = sqlx::query(
        "UPDATE copies SET state = CASE WHEN $3 THEN 'whole' ELSE 'failed' END
         WHERE content_id = $1 AND volume_id = $2 AND state = 'arriving'",
    );
    let update = update.bind(content).bind(volume).bind(whole);
    update.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Gives a content up: each volume removes what it has of it.
pub(super) async fn remove(pool: &PgPool, content: Uuid) -> Result<()> {
    let update = sqlx::query(
        "UPDATE copies SET state = CASE state WHEN 'arriving' THEN 'failed' ELSE 'removed' END, removed_at = clock_timestamp()
         WHERE content_id = $1 AND state IN ('arriving', 'whole')",
    );
    update.bind(content).execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Contents that a volume is to remove now: none while a backup reads them.
pub(super) async fn removable(pool: &PgPool, volume: Uuid, limit: i64) -> Result<Vec<Uuid>> {
    let mut connection = flynn_database::acquire(pool).await?;
    let removed = "SELECT content_id FROM copies WHERE volume_id = $1 AND state IN ('removed', 'failed') LIMIT $2";
    let removed = sqlx::query_scalar(removed).bind(volume).bind(limit).fetch_all(&mut *connection).await?;
    // In this order: a backup that begins behind this question does not know the contents any more.
    let backup = sqlx::query_scalar(
        "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = $1::int::oid
             AND objid = $2::int::oid AND granted
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))",
    );
    let backup: bool = backup.bind(BACKUP_LOCK.0).bind(BACKUP_LOCK.1).fetch_one(&mut *connection).await?;
    Ok(if backup { Vec::new() } else { removed })
}

/// Forgets copies whose files are gone.
pub(super) async fn forget(pool: &PgPool, volume: Uuid, contents: &[Uuid]) -> Result<()> {
    let delete = "DELETE FROM copies WHERE volume_id = $1 AND content_id = ANY($2) AND state IN ('removed', 'failed')";
    let delete = sqlx::query(delete).bind(volume).bind(contents);
    delete.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Makes a volume known, or tells where it is now. Returns whether it was known.
pub(super) async fn register(pool: &PgPool, own: &Own<'_>, free: u64) -> Result<bool> {
    let mut transaction = flynn_database::begin(pool).await?;
    let known = sqlx::query("SELECT FROM volumes WHERE volume_id = $1 FOR UPDATE").bind(own.id);
    let known = known.fetch_optional(&mut *transaction).await?.is_some();
    let upsert = sqlx::query(
        "INSERT INTO volumes (volume_id, backend, host, address, key, free, serves) VALUES ($1, $2, $3, $4, $5, $6, true)
         ON CONFLICT (volume_id) DO UPDATE SET backend = $2, host = $3, address = $4, key = $5, free = $6,
             serves = true, lost = false, seen_at = now()",
    );
    let upsert = upsert.bind(own.id).bind(own.backend).bind(own.host).bind(own.address).bind(own.key);
    upsert.bind(i64::try_from(free).unwrap_or(i64::MAX)).execute(&mut *transaction).await?;
    // Who wrote them here has seen this blob store end.
    let arriving = sqlx::query("UPDATE copies SET state = 'failed' WHERE volume_id = $1 AND state = 'arriving'");
    arriving.bind(own.id).execute(&mut *transaction).await?;
    transaction.commit().await?;
    Ok(known)
}

/// Tells that a volume is there. Returns whether it was lost; `None` when it is not known any more.
pub(super) async fn beat(pool: &PgPool, volume: Uuid, free: u64) -> Result<Option<bool>> {
    let update = sqlx::query_scalar(
        "WITH before AS (SELECT lost FROM volumes WHERE volume_id = $1)
         UPDATE volumes SET seen_at = now(), free = $2, lost = false WHERE volume_id = $1
         RETURNING (SELECT lost FROM before)",
    );
    let update = update.bind(volume).bind(i64::try_from(free).unwrap_or(i64::MAX));
    update.fetch_optional(&mut *flynn_database::acquire(pool).await?).await
}

/// Tells that the blob store with this volume ends: nobody shall ask it any more.
pub(super) async fn leave(pool: &PgPool, volume: Uuid) -> Result<()> {
    let update = sqlx::query("UPDATE volumes SET serves = false WHERE volume_id = $1").bind(volume);
    update.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Gives up volumes that have been away for this long. Returns their hosts.
pub(super) async fn give_up(pool: &PgPool, backend: &str, after: Duration) -> Result<Vec<String>> {
    let update = sqlx::query_scalar(
        "UPDATE volumes SET lost = true
         WHERE backend = $1 AND NOT lost AND seen_at < now() - make_interval(secs => $2) RETURNING host",
    );
    let update = update.bind(backend).bind(after.as_secs_f64());
    update.fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Forgets what lost volumes have of contents that are whole on enough other hosts. Should such a volume come back, it
/// removes the files.
pub(super) async fn forget_lost(pool: &PgPool, backend: &str) -> Result<()> {
    let delete = sqlx::query(
        "DELETE FROM copies c USING volumes v WHERE v.volume_id = c.volume_id AND v.lost AND v.backend = $1
             AND (c.state <> 'whole' OR (SELECT count(DISTINCT other.host)
                  FROM copies o JOIN volumes other USING (volume_id)
                  WHERE o.content_id = c.content_id AND o.state = 'whole' AND NOT other.lost) >= $2)",
    );
    let delete = delete.bind(backend).bind(COPIES as i64);
    delete.execute(&mut *flynn_database::acquire(pool).await?).await.map(drop)
}

/// Takes on up to `limit` files of which too few hosts have copies, as this volume's host has none and there is room.
pub(super) async fn claim(pool: &PgPool, own: &Own<'_>, free: u64, limit: i64) -> Result<Vec<Uuid>> {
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
    let insert =
        insert.bind(own.id).bind(own.backend).bind(COPIES as i64).bind(own.host).bind(HEARTBEAT_TIMEOUT.as_secs_f64());
    let insert = insert.bind(i64::try_from(free).unwrap_or(i64::MAX)).bind(limit);
    let claimed = insert.fetch_all(&mut *transaction).await?;
    transaction.commit().await?;
    Ok(claimed)
}

/// What a file's content must be; `None` when no file has it any more.
pub(crate) async fn recorded(connection: &mut PgConnection, content: Uuid) -> Result<Option<Recorded>> {
    let query = sqlx::query_as(
        "SELECT coalesce(size, 0) AS size, sha512, sha256 FROM files WHERE external_id = $1 AND deleted_at IS NULL LIMIT 1",
    );
    query.bind(content).fetch_optional(connection).await
}

/// Next contents that files may have had at some moment since `begin`. All of them can still be read while
/// [`BACKUP_LOCK`] is held.
pub(crate) async fn for_backup(
    connection: &mut PgConnection,
    begin: DateTime<Utc>,
    after: Uuid,
    limit: i64,
) -> Result<Vec<Uuid>> {
    // Times in `files` are those of the begin of transactions, which are short.
    let query = sqlx::query_scalar(
        "SELECT DISTINCT content_id FROM copies c WHERE content_id > $2 AND (
             c.state = 'removed' AND c.removed_at > $1
             OR c.state = 'whole' AND EXISTS (SELECT FROM files f WHERE f.external_id = c.content_id
                AND (f.deleted_at IS NULL OR f.deleted_at BETWEEN $1 - interval '5 min' AND now())))
         ORDER BY content_id LIMIT $3",
    );
    query.bind(begin).bind(after).bind(limit).fetch_all(connection).await
}

/// Takes away what this volume has of contents that are whole on enough other hosts that are up.
pub(super) async fn shed(pool: &PgPool, own: &Own<'_>) -> Result<u64> {
    let mut transaction = flynn_database::begin(pool).await?;
    // No two volumes do so at the same time: both might mean the other one's copy.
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
    let update =
        update.bind(own.id).bind(own.backend).bind(own.host).bind(HEARTBEAT_TIMEOUT.as_secs_f64()).bind(COPIES as i64);
    let shed = update.execute(&mut *transaction).await?.rows_affected();
    transaction.commit().await?;
    Ok(shed)
}

/// Contents that a volume has or may have, and whether they are whole.
pub(super) async fn on_volume(pool: &PgPool, volume: Uuid) -> Result<Vec<(Uuid, bool)>> {
    let query = sqlx::query_as("SELECT content_id, state = 'whole' FROM copies WHERE volume_id = $1").bind(volume);
    query.fetch_all(&mut *flynn_database::acquire(pool).await?).await
}

/// Forgets whole copies whose files are missing, so that they are restored.
pub(super) async fn missing(pool: &PgPool, volume: Uuid, contents: &[Uuid]) -> Result<u64> {
    let delete = "DELETE FROM copies WHERE volume_id = $1 AND content_id = ANY($2) AND state = 'whole'";
    let delete = sqlx::query(delete).bind(volume).bind(contents);
    Ok(delete.execute(&mut *flynn_database::acquire(pool).await?).await?.rows_affected())
}

/// Takes on those of these contents that files have. Returns how many.
pub(super) async fn adopt(pool: &PgPool, own: &Own<'_>, contents: &[Uuid]) -> Result<u64> {
    let insert = sqlx::query(
        "INSERT INTO copies (content_id, volume_id, state)
         SELECT DISTINCT external_id, $1::uuid, 'whole' FROM files
         WHERE external_id = ANY($2) AND backend = $3 AND deleted_at IS NULL
         ON CONFLICT DO NOTHING",
    );
    let insert = insert.bind(own.id).bind(contents).bind(own.backend);
    Ok(insert.execute(&mut *flynn_database::acquire(pool).await?).await?.rows_affected())
}
