//! The table `files`.
//!
//! `deleted_at` is the time from which a blob may be removed; it is null for live files. A blob outside of the database
//! gets its row, with a time far ahead, before it is written, and keeps it until it is removed. So a crash never leaves
//! a blob without a row. Migrated blobs that are kept until the next `cleanup` have `infinity`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::postgres::PgRow;
use sqlx::postgres::types::Oid;
use sqlx::{FromRow, PgConnection, Row as _};
use uuid::Uuid;

use crate::backend::POSTGRES;
use crate::digest::{Digest, HashAlgorithm};

/// An upload that has no name after this many hours expires and is removed.
const UPLOAD_EXPIRY_HOURS: i32 = 48;

/// A live file.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) file_id: Uuid,
    pub(crate) name: String,
    pub(crate) content_type: String,
    pub(crate) size: i64,
    pub(crate) digest: Option<Digest>,
    pub(crate) updated_at: DateTime<Utc>,
    pub(crate) backend: String,
    file_oid: Option<Oid>,
    external_id: Option<Uuid>,
}

/// Where a blob is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlobLocation {
    LargeObject(Oid),
    /// In the backend that the row names.
    Object(Uuid),
}

/// Size and digest of a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub(crate) size: i64,
    /// `None` only when the Go implementation has recorded none.
    pub(crate) digest: Option<Digest>,
}

/// The location of an uploaded blob that has no name yet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UploadedBlob<'a> {
    LargeObject(Oid),
    /// [`reserve`] has created the row.
    Object {
        row: Uuid,
        backend: &'a str,
        object: Uuid,
    },
}

/// Decides whether a migration keeps the source blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldBlobPolicy {
    /// It stays until the next `cleanup`.
    Keep,
    /// It is removed.
    Remove,
}

/// A blob outside of the database that no file refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Orphan {
    pub(crate) row: Uuid,
    pub(crate) backend: String,
    pub(crate) object: Uuid,
}

const COLUMNS: &str =
    "file_id, name, type, coalesce(size, 0) AS size, sha512, sha256, updated_at, backend, file_oid, external_id";

impl FromRow<'_, PgRow> for File {
    fn from_row(row: &PgRow) -> Result<Self, sqlx::Error> {
        let digest = |column, hash| -> Result<_, sqlx::Error> {
            Ok(row.try_get::<Option<_>, _>(column)?.map(|bytes| Digest { hash, bytes }))
        };
        Ok(Self {
            file_id: row.try_get("file_id")?,
            name: row.try_get("name")?,
            content_type: row.try_get("type")?,
            size: row.try_get("size")?,
            digest: digest("sha512", HashAlgorithm::Sha512)?.or(digest("sha256", HashAlgorithm::Sha256)?),
            updated_at: row.try_get("updated_at")?,
            backend: row.try_get("backend")?,
            file_oid: row.try_get("file_oid")?,
            external_id: row.try_get("external_id")?,
        })
    }
}

impl Checksum {
    /// Returns the values of the columns `sha512` and `sha256`. At most one is set.
    fn digests(&self) -> (Option<&[u8]>, Option<&[u8]>) {
        let digest = |hash| Digest::of(self.digest.as_ref(), hash);
        (digest(HashAlgorithm::Sha512), digest(HashAlgorithm::Sha256))
    }
}

impl File {
    /// Returns `None` if the row has no location, as after a write that a Go process never finished.
    pub(crate) fn location(&self) -> Option<BlobLocation> {
        if self.backend == POSTGRES {
            self.file_oid.map(BlobLocation::LargeObject)
        } else {
            self.external_id.map(BlobLocation::Object)
        }
    }

    pub(crate) fn checksum(&self) -> Checksum {
        Checksum { size: self.size, digest: self.digest.clone() }
    }

    /// Whether this is the same file with the same data. Appending is the only in-place change, so the size suffices.
    pub(crate) fn is_unchanged_since(&self, earlier: &Self) -> bool {
        self.file_id == earlier.file_id && self.size == earlier.size
    }
}

/// Returns the live file with this name.
pub(crate) async fn find(connection: &mut PgConnection, name: &str) -> Result<Option<File>, sqlx::Error> {
    let query = format!("SELECT {COLUMNS} FROM files WHERE name = $1 AND deleted_at IS NULL");
    sqlx::query_as(sqlx::AssertSqlSafe(query)).bind(name).fetch_optional(connection).await
}

/// Returns the next files after `after`, ordered by name, that start with `prefix` and are not in `backend`.
pub(crate) async fn unmigrated(
    connection: &mut PgConnection,
    backend: &str,
    prefix: &str,
    after: &str,
    limit: i64,
) -> Result<Vec<File>, sqlx::Error> {
    let query = format!(
        "SELECT {COLUMNS} FROM files WHERE deleted_at IS NULL AND backend <> $1 AND starts_with(name, $2)
             AND name COLLATE \"C\" > $3 ORDER BY name COLLATE \"C\" LIMIT $4"
    );
    let query = sqlx::query_as(sqlx::AssertSqlSafe(query)).bind(backend).bind(prefix);
    query.bind(after).bind(limit).fetch_all(connection).await
}

/// Counts the files that [`unmigrated`] returns over all pages.
pub(crate) async fn count_unmigrated(
    connection: &mut PgConnection,
    backend: &str,
    prefix: &str,
) -> Result<i64, sqlx::Error> {
    let count = "SELECT count(*) FROM files WHERE deleted_at IS NULL AND backend <> $1 AND starts_with(name, $2)";
    sqlx::query_scalar(count).bind(backend).bind(prefix).fetch_one(connection).await
}

/// Locks a name against other writers until the transaction ends.
pub(crate) async fn lock_name(connection: &mut PgConnection, name: &str) -> Result<(), sqlx::Error> {
    let lock = sqlx::query("SELECT pg_advisory_xact_lock(hashtextextended($1, 0))");
    lock.bind(name).execute(connection).await.map(drop)
}

/// Creates the row of a blob outside of the database that is about to be written. Returns its id.
pub(crate) async fn reserve(
    connection: &mut PgConnection,
    name: &str,
    content_type: &str,
    backend: &str,
    object: Uuid,
) -> Result<Uuid, sqlx::Error> {
    let insert = sqlx::query_scalar(
        "INSERT INTO files (name, type, backend, external_id, deleted_at)
         VALUES ($1, $2, $3, $4, now() + make_interval(hours => $5)) RETURNING file_id",
    );
    insert
        .bind(name)
        .bind(content_type)
        .bind(backend)
        .bind(object)
        .bind(UPLOAD_EXPIRY_HOURS)
        .fetch_one(connection)
        .await
}

/// Assigns a name, which the caller has locked, to a blob. Returns the blobs it replaces, or `None` if the upload has
/// expired.
pub(crate) async fn assign_name(
    connection: &mut PgConnection,
    name: &str,
    content_type: &str,
    checksum: &Checksum,
    uploaded: UploadedBlob<'_>,
) -> Result<Option<Vec<Orphan>>, sqlx::Error> {
    let orphaned = sqlx::query_as(
        "UPDATE files SET deleted_at = now() WHERE name = $1 AND deleted_at IS NULL
         RETURNING file_id, backend, external_id",
    );
    let orphaned: Vec<Row> = orphaned.bind(name).fetch_all(&mut *connection).await?;
    let (sha512, sha256) = checksum.digests();
    let named = match uploaded {
        UploadedBlob::LargeObject(oid) => {
            let insert = sqlx::query(
                "INSERT INTO files (name, type, size, sha512, sha256, backend, file_oid)
                 VALUES ($1, $2, $3, $4, $5, $6, $7)",
            );
            let insert = insert.bind(name).bind(content_type).bind(checksum.size).bind(sha512).bind(sha256);
            insert.bind(POSTGRES).bind(oid).execute(connection).await?
        }
        UploadedBlob::Object { row, .. } => {
            // This transaction takes less than an hour, so a concurrent cleanup cannot select the row.
            let update = sqlx::query(
                "UPDATE files
                 SET deleted_at = NULL, size = $2, sha512 = $3, sha256 = $4, created_at = now(), updated_at = now()
                 WHERE file_id = $1 AND deleted_at > clock_timestamp() + interval '1 hour'",
            );
            update.bind(row).bind(checksum.size).bind(sha512).bind(sha256).execute(connection).await?
        }
    };
    Ok((named.rows_affected() == 1).then(|| external_orphans(orphaned)))
}

/// Records an in-place append.
pub(crate) async fn record_append(
    connection: &mut PgConnection,
    file: Uuid,
    checksum: &Checksum,
) -> Result<(), sqlx::Error> {
    // The hash state that the Go implementation recorded no longer matches the blob.
    let update = sqlx::query(
        "UPDATE files SET size = $2, sha512 = $3, sha256 = $4, sha512_state = NULL, updated_at = now()
         WHERE file_id = $1",
    );
    let (sha512, sha256) = checksum.digests();
    update.bind(file).bind(checksum.size).bind(sha512).bind(sha256).execute(connection).await.map(drop)
}

/// Points a file at its migrated blob. The old blob may be removed after `grace`. Returns the blobs to remove now, or
/// `None` if the file was deleted.
pub(crate) async fn record_move(
    connection: &mut PgConnection,
    file: &File,
    checksum: &Checksum,
    to: UploadedBlob<'_>,
    old: OldBlobPolicy,
    grace: Duration,
) -> Result<Option<Vec<Orphan>>, sqlx::Error> {
    let (backend, oid, object) = match to {
        UploadedBlob::LargeObject(oid) => (POSTGRES, Some(oid), None),
        UploadedBlob::Object { row, backend, object } => {
            sqlx::query("DELETE FROM files WHERE file_id = $1").bind(row).execute(&mut *connection).await?;
            (backend, None, Some(object))
        }
    };
    let update = sqlx::query(
        "UPDATE files SET backend = $2, file_oid = $3, external_id = $4, sha512 = $5, sha256 = $6
         WHERE file_id = $1 AND deleted_at IS NULL",
    );
    let (sha512, sha256) = checksum.digests();
    let update = update.bind(file.file_id).bind(backend).bind(oid).bind(object).bind(sha512).bind(sha256);
    if update.execute(&mut *connection).await?.rows_affected() == 0 {
        return Ok(None);
    }
    if let (Some(BlobLocation::LargeObject(oid)), OldBlobPolicy::Remove) = (file.location(), old) {
        sqlx::query("SELECT lo_unlink($1)").bind(oid).execute(connection).await?;
        return Ok(Some(Vec::new()));
    }
    let insert = sqlx::query_as(
        "INSERT INTO files (name, type, size, backend, file_oid, external_id, deleted_at)
         VALUES ($1, $2, $3, $4, $5, $6, CASE WHEN $7 THEN 'infinity' ELSE now() + make_interval(secs => $8) END)
         RETURNING file_id, backend, external_id",
    );
    let insert = insert.bind(&file.name).bind(&file.content_type).bind(file.size).bind(&file.backend);
    let insert =
        insert.bind(file.file_oid).bind(file.external_id).bind(old == OldBlobPolicy::Keep).bind(grace.as_secs_f64());
    let left: Row = insert.fetch_one(connection).await?;
    Ok(Some(if old == OldBlobPolicy::Remove && grace.is_zero() { external_orphans(vec![left]) } else { Vec::new() }))
}

/// Deletes a file and all files below it. Returns the orphaned blobs.
pub(crate) async fn remove_name(connection: &mut PgConnection, name: &str) -> Result<Vec<Orphan>, sqlx::Error> {
    let update = sqlx::query_as(
        "UPDATE files SET deleted_at = now()
         WHERE deleted_at IS NULL AND (name = $1 OR starts_with(name, $1 || '/'))
         RETURNING file_id, backend, external_id",
    );
    Ok(external_orphans(update.bind(name).fetch_all(connection).await?))
}

/// Lists a directory. Subdirectories end in `/`.
pub(crate) async fn list(connection: &mut PgConnection, directory: &str) -> Result<Vec<String>, sqlx::Error> {
    let prefix = if directory == "/" { "/".to_owned() } else { format!("{directory}/") };
    let query = sqlx::query_scalar(
        "SELECT DISTINCT (CASE strpos(rest, '/') WHEN 0 THEN $1 || rest ELSE $1 || split_part(rest, '/', 1) || '/' END)
                COLLATE \"C\" AS entry
         FROM (SELECT substr(name, length($1) + 1) AS rest FROM files
               WHERE deleted_at IS NULL AND starts_with(name, $1)) AS below
         ORDER BY entry",
    );
    query.bind(prefix).fetch_all(connection).await
}

/// Returns the next removable blobs outside of the database, after the row `after`. Includes those that a migration
/// kept if `old` is [`OldBlobPolicy::Remove`].
pub(crate) async fn orphans(
    connection: &mut PgConnection,
    old: OldBlobPolicy,
    after: Uuid,
    limit: i64,
) -> Result<Vec<Orphan>, sqlx::Error> {
    // We never create two rows for one blob, but a live file must survive if another program did.
    let query = sqlx::query_as(
        "SELECT file_id, backend, external_id FROM files
         WHERE file_id > $1 AND backend <> $2 AND external_id IS NOT NULL
           AND (deleted_at <= now() OR ($3 AND deleted_at = 'infinity'))
           AND external_id NOT IN (SELECT external_id FROM files WHERE deleted_at IS NULL AND external_id IS NOT NULL)
           AND NOT EXISTS (SELECT FROM inherited_blobs inherited WHERE inherited.external_id = files.external_id)
         ORDER BY file_id LIMIT $4",
    );
    let query = query.bind(after).bind(POSTGRES).bind(old == OldBlobPolicy::Remove).bind(limit);
    Ok(external_orphans(query.fetch_all(connection).await?))
}

/// Whether the cluster from whose backup this one was bootstrapped may still use the blob.
pub(crate) async fn is_inherited(connection: &mut PgConnection, object: Uuid) -> Result<bool, sqlx::Error> {
    let query = sqlx::query_scalar("SELECT EXISTS (SELECT FROM inherited_blobs WHERE external_id = $1)");
    query.bind(object).fetch_one(connection).await
}

/// Makes the inherited blobs ordinary ones. Returns how many there were.
pub(crate) async fn adopt_inherited(connection: &mut PgConnection) -> Result<u64, sqlx::Error> {
    Ok(sqlx::query("DELETE FROM inherited_blobs").execute(connection).await?.rows_affected())
}

/// Removes up to `limit` large objects that were kept when their files moved. Returns how many.
pub(crate) async fn unlink_kept(connection: &mut PgConnection, limit: i64) -> Result<u64, sqlx::Error> {
    let update = sqlx::query(
        "UPDATE files SET deleted_at = now() WHERE file_id IN
             (SELECT file_id FROM files WHERE deleted_at = 'infinity' AND file_oid IS NOT NULL LIMIT $1)",
    );
    Ok(update.bind(limit).execute(connection).await?.rows_affected())
}

/// Expires a failed upload now, so that the next cleanup removes it.
pub(crate) async fn expire_upload(connection: &mut PgConnection, row: Uuid) -> Result<(), sqlx::Error> {
    let update = sqlx::query("UPDATE files SET deleted_at = now() WHERE file_id = $1 AND deleted_at > now()");
    update.bind(row).execute(connection).await.map(drop)
}

/// Deletes the row of a removed blob.
pub(crate) async fn forget(connection: &mut PgConnection, row: Uuid) -> Result<(), sqlx::Error> {
    let delete = sqlx::query("DELETE FROM files WHERE file_id = $1 AND deleted_at IS NOT NULL");
    delete.bind(row).execute(connection).await.map(drop)
}

/// Deletes the rows of deleted files whose large objects are already unlinked.
pub(crate) async fn forget_unlinked(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let delete = sqlx::query(
        "DELETE FROM files WHERE deleted_at <= now() AND file_oid IS NULL AND (external_id IS NULL OR backend = $1)",
    );
    delete.bind(POSTGRES).execute(connection).await.map(drop)
}

type Row = (Uuid, String, Option<Uuid>);

/// Keeps the blobs outside of the database. The trigger `delete_file` has already unlinked large objects.
fn external_orphans(rows: Vec<Row>) -> Vec<Orphan> {
    let rows = rows.into_iter().filter(|(_, backend, _)| backend != POSTGRES);
    rows.filter_map(|(row, backend, object)| Some(Orphan { row, backend, object: object? })).collect()
}
