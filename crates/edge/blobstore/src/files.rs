//! The table `files`.
//!
//! `deleted_at` says since when a content is of no use: it is null for files. A content outside of the database has its row
//! before it exists, with a time far ahead, and until it is gone: whatever ends in between, a row says what is left. What
//! was moved and is kept until somebody cleans up has `infinity`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::postgres::PgRow;
use sqlx::postgres::types::Oid;
use sqlx::{FromRow, PgConnection, Row as _};
use uuid::Uuid;

use crate::backend::POSTGRES;
use crate::digest::{Digest, Hash};

/// A content that has no name after this many hours does not get one, and is removed.
const HOURS: i32 = 48;

/// A file that is there.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) file_id: Uuid,
    pub(crate) name: String,
    /// Of its content.
    pub(crate) content_type: String,
    pub(crate) size: i64,
    pub(crate) digest: Option<Digest>,
    pub(crate) updated_at: DateTime<Utc>,
    pub(crate) backend: String,
    file_oid: Option<Oid>,
    external_id: Option<Uuid>,
}

/// Where a content is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContentLocation {
    LargeObject(Oid),
    /// In the backend that the row names.
    Object(Uuid),
}

/// Size and digest of a content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Measured {
    pub(crate) size: i64,
    /// `None` only when the Go implementation has recorded none.
    pub(crate) digest: Option<Digest>,
}

/// Where a content is that is to get a name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Arrived<'a> {
    LargeObject(Oid),
    /// [`reserve`] has made the row.
    Object {
        row: Uuid,
        backend: &'a str,
        object: Uuid,
    },
}

/// What becomes of a content that was moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Old {
    /// It stays until somebody cleans up.
    Kept,
    /// It goes.
    Removed,
}

/// A content outside of the database that no name leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unnamed {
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
            digest: digest("sha512", Hash::Sha512)?.or(digest("sha256", Hash::Sha256)?),
            updated_at: row.try_get("updated_at")?,
            backend: row.try_get("backend")?,
            file_oid: row.try_get("file_oid")?,
            external_id: row.try_get("external_id")?,
        })
    }
}

impl Measured {
    /// As the columns have it: one of the two is null.
    fn digests(&self) -> (Option<&[u8]>, Option<&[u8]>) {
        let digest = |hash| Digest::of(self.digest.as_ref(), hash);
        (digest(Hash::Sha512), digest(Hash::Sha256))
    }
}

impl File {
    /// `None` when the row tells none, as after a write that a Go process never ended.
    pub(crate) fn place(&self) -> Option<ContentLocation> {
        if self.backend == POSTGRES {
            self.file_oid.map(ContentLocation::LargeObject)
        } else {
            self.external_id.map(ContentLocation::Object)
        }
    }

    pub(crate) fn measured(&self) -> Measured {
        Measured { size: self.size, digest: self.digest.clone() }
    }

    /// Whether this is the same file with the same content. Contents only ever grow in their place.
    pub(crate) fn is_still(&self, earlier: &Self) -> bool {
        self.file_id == earlier.file_id && self.size == earlier.size
    }
}

/// The file of a name.
pub(crate) async fn find(connection: &mut PgConnection, name: &str) -> Result<Option<File>, sqlx::Error> {
    let query = format!("SELECT {COLUMNS} FROM files WHERE name = $1 AND deleted_at IS NULL");
    sqlx::query_as(sqlx::AssertSqlSafe(query)).bind(name).fetch_optional(connection).await
}

/// The next files behind a name, in the order of names, that begin with `prefix` and are not in `backend`.
pub(crate) async fn elsewhere(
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

/// How many files [`elsewhere`] gives in all.
pub(crate) async fn count_elsewhere(
    connection: &mut PgConnection,
    backend: &str,
    prefix: &str,
) -> Result<i64, sqlx::Error> {
    let count = "SELECT count(*) FROM files WHERE deleted_at IS NULL AND backend <> $1 AND starts_with(name, $2)";
    sqlx::query_scalar(count).bind(backend).bind(prefix).fetch_one(connection).await
}

/// Makes all who change this name wait for each other until the transaction ends.
pub(crate) async fn lock_name(connection: &mut PgConnection, name: &str) -> Result<(), sqlx::Error> {
    let lock = sqlx::query("SELECT pg_advisory_xact_lock(hashtextextended($1, 0))");
    lock.bind(name).execute(connection).await.map(drop)
}

/// Makes the row of a content outside of the database that is about to be written. Returns its id.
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
    insert.bind(name).bind(content_type).bind(backend).bind(object).bind(HOURS).fetch_one(connection).await
}

/// Gives a name to a content; the caller has locked the name. Returns what has lost its name; `None` when the content has
/// taken too long.
pub(crate) async fn assign_name(
    connection: &mut PgConnection,
    name: &str,
    content_type: &str,
    measured: &Measured,
    arrived: Arrived<'_>,
) -> Result<Option<Vec<Unnamed>>, sqlx::Error> {
    let unnamed = sqlx::query_as(
        "UPDATE files SET deleted_at = now() WHERE name = $1 AND deleted_at IS NULL
         RETURNING file_id, backend, external_id",
    );
    let unnamed: Vec<Row> = unnamed.bind(name).fetch_all(&mut *connection).await?;
    let (sha512, sha256) = measured.digests();
    let named = match arrived {
        Arrived::LargeObject(oid) => {
            let insert = sqlx::query(
                "INSERT INTO files (name, type, size, sha512, sha256, backend, file_oid)
                 VALUES ($1, $2, $3, $4, $5, $6, $7)",
            );
            let insert = insert.bind(name).bind(content_type).bind(measured.size).bind(sha512).bind(sha256);
            insert.bind(POSTGRES).bind(oid).execute(connection).await?
        }
        Arrived::Object { row, .. } => {
            // An hour is more than this transaction takes: whoever cleans up now leaves the row alone.
            let update = sqlx::query(
                "UPDATE files
                 SET deleted_at = NULL, size = $2, sha512 = $3, sha256 = $4, created_at = now(), updated_at = now()
                 WHERE file_id = $1 AND deleted_at > clock_timestamp() + interval '1 hour'",
            );
            update.bind(row).bind(measured.size).bind(sha512).bind(sha256).execute(connection).await?
        }
    };
    Ok((named.rows_affected() == 1).then(|| outside(unnamed)))
}

/// Records that a content has grown in its place.
pub(crate) async fn record_append(
    connection: &mut PgConnection,
    file: Uuid,
    measured: &Measured,
) -> Result<(), sqlx::Error> {
    // What the Go implementation recorded of its hash is of the shorter content.
    let update = sqlx::query(
        "UPDATE files SET size = $2, sha512 = $3, sha256 = $4, sha512_state = NULL, updated_at = now()
         WHERE file_id = $1",
    );
    let (sha512, sha256) = measured.digests();
    update.bind(file).bind(measured.size).bind(sha512).bind(sha256).execute(connection).await.map(drop)
}

/// Records that the content of a file has moved, with all else as it was. The old content is of no use after `grace`.
/// Returns what is of no use at once; `None` when there is no such file any more.
pub(crate) async fn record_move(
    connection: &mut PgConnection,
    file: &File,
    measured: &Measured,
    to: Arrived<'_>,
    old: Old,
    grace: Duration,
) -> Result<Option<Vec<Unnamed>>, sqlx::Error> {
    let (backend, oid, object) = match to {
        Arrived::LargeObject(oid) => (POSTGRES, Some(oid), None),
        Arrived::Object { row, backend, object } => {
            sqlx::query("DELETE FROM files WHERE file_id = $1").bind(row).execute(&mut *connection).await?;
            (backend, None, Some(object))
        }
    };
    let update = sqlx::query(
        "UPDATE files SET backend = $2, file_oid = $3, external_id = $4, sha512 = $5, sha256 = $6
         WHERE file_id = $1 AND deleted_at IS NULL",
    );
    let (sha512, sha256) = measured.digests();
    let update = update.bind(file.file_id).bind(backend).bind(oid).bind(object).bind(sha512).bind(sha256);
    if update.execute(&mut *connection).await?.rows_affected() == 0 {
        return Ok(None);
    }
    if let (Some(ContentLocation::LargeObject(oid)), Old::Removed) = (file.place(), old) {
        sqlx::query("SELECT lo_unlink($1)").bind(oid).execute(connection).await?;
        return Ok(Some(Vec::new()));
    }
    let insert = sqlx::query_as(
        "INSERT INTO files (name, type, size, backend, file_oid, external_id, deleted_at)
         VALUES ($1, $2, $3, $4, $5, $6, CASE WHEN $7 THEN 'infinity' ELSE now() + make_interval(secs => $8) END)
         RETURNING file_id, backend, external_id",
    );
    let insert = insert.bind(&file.name).bind(&file.content_type).bind(file.size).bind(&file.backend);
    let insert = insert.bind(file.file_oid).bind(file.external_id).bind(old == Old::Kept).bind(grace.as_secs_f64());
    let left: Row = insert.fetch_one(connection).await?;
    Ok(Some(if old == Old::Removed && grace.is_zero() { outside(vec![left]) } else { Vec::new() }))
}

/// Takes the name from a file and from all below it. Returns what has lost its name.
pub(crate) async fn remove_name(connection: &mut PgConnection, name: &str) -> Result<Vec<Unnamed>, sqlx::Error> {
    let update = sqlx::query_as(
        "UPDATE files SET deleted_at = now()
         WHERE deleted_at IS NULL AND (name = $1 OR starts_with(name, $1 || '/'))
         RETURNING file_id, backend, external_id",
    );
    Ok(outside(update.bind(name).fetch_all(connection).await?))
}

/// What a directory holds: files, and directories with `/` at the end.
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

/// The next contents outside of the database that are of no use any more, behind a row; with those that are kept when
/// `old` says that they go.
pub(crate) async fn orphans(
    connection: &mut PgConnection,
    old: Old,
    after: Uuid,
    limit: i64,
) -> Result<Vec<Unnamed>, sqlx::Error> {
    // Nothing of ours makes two rows with one content; a file must not suffer if others did.
    let query = sqlx::query_as(
        "SELECT file_id, backend, external_id FROM files
         WHERE file_id > $1 AND backend <> $2 AND external_id IS NOT NULL
           AND (deleted_at <= now() OR ($3 AND deleted_at = 'infinity'))
           AND external_id NOT IN (SELECT external_id FROM files WHERE deleted_at IS NULL AND external_id IS NOT NULL)
         ORDER BY file_id LIMIT $4",
    );
    let query = query.bind(after).bind(POSTGRES).bind(old == Old::Removed).bind(limit);
    Ok(outside(query.fetch_all(connection).await?))
}

/// Removes up to `limit` large objects that were kept when their files moved. Returns how many.
pub(crate) async fn unlink_kept(connection: &mut PgConnection, limit: i64) -> Result<u64, sqlx::Error> {
    let update = sqlx::query(
        "UPDATE files SET deleted_at = now() WHERE file_id IN
             (SELECT file_id FROM files WHERE deleted_at = 'infinity' AND file_oid IS NOT NULL LIMIT $1)",
    );
    Ok(update.bind(limit).execute(connection).await?.rows_affected())
}

/// Makes a content that gets no name useless now instead of later.
pub(crate) async fn give_up(connection: &mut PgConnection, row: Uuid) -> Result<(), sqlx::Error> {
    let update = sqlx::query("UPDATE files SET deleted_at = now() WHERE file_id = $1 AND deleted_at > now()");
    update.bind(row).execute(connection).await.map(drop)
}

/// Forgets a content that is gone.
pub(crate) async fn forget(connection: &mut PgConnection, row: Uuid) -> Result<(), sqlx::Error> {
    let delete = sqlx::query("DELETE FROM files WHERE file_id = $1 AND deleted_at IS NOT NULL");
    delete.bind(row).execute(connection).await.map(drop)
}

/// Forgets deleted files whose contents were in the database, and went at once.
pub(crate) async fn forget_all(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let delete = sqlx::query(
        "DELETE FROM files WHERE deleted_at <= now() AND file_oid IS NULL AND (external_id IS NULL OR backend = $1)",
    );
    delete.bind(POSTGRES).execute(connection).await.map(drop)
}

type Row = (Uuid, String, Option<Uuid>);

/// Large objects are gone with their names (trigger `delete_file`).
fn outside(rows: Vec<Row>) -> Vec<Unnamed> {
    let rows = rows.into_iter().filter(|(_, backend, _)| backend != POSTGRES);
    rows.filter_map(|(row, backend, object)| Some(Unnamed { row, backend, object: object? })).collect()
}
