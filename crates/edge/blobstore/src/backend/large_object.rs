//! Stores blobs as PostgreSQL large objects. All changes belong to the caller's transaction.

use bytes::Bytes;
use sqlx::PgConnection;
use sqlx::postgres::types::Oid;

use super::CHUNK_SIZE;

/// Creates an empty large object.
pub(crate) async fn create(connection: &mut PgConnection) -> Result<Oid, sqlx::Error> {
    sqlx::query_scalar("SELECT lo_create(0)").fetch_one(connection).await
}

pub(crate) async fn write(
    connection: &mut PgConnection,
    object: Oid,
    offset: i64,
    chunk: &[u8],
) -> Result<(), sqlx::Error> {
    let put = sqlx::query("SELECT lo_put($1, $2, $3)");
    put.bind(object).bind(offset).bind(chunk).execute(connection).await.map(drop)
}

/// Reads up to `length` bytes, at most a chunk.
pub(crate) async fn read(
    connection: &mut PgConnection,
    object: Oid,
    offset: i64,
    length: usize,
) -> Result<Bytes, sqlx::Error> {
    let length = i32::try_from(length.min(CHUNK_SIZE)).unwrap_or(i32::MAX);
    let get = sqlx::query_scalar::<_, Vec<u8>>("SELECT lo_get($1, $2, $3)");
    get.bind(object).bind(offset).bind(length).fetch_one(connection).await.map(Bytes::from)
}

/// Copies the first `size` bytes within the database.
pub(crate) async fn copy(connection: &mut PgConnection, from: Oid, size: i64) -> Result<Oid, sqlx::Error> {
    let to = create(&mut *connection).await?;
    let mut offset = 0;
    while offset < size {
        let put = sqlx::query("SELECT lo_put($1, $2, lo_get($3, $2, $4))");
        put.bind(to).bind(offset).bind(from).bind(CHUNK_SIZE as i32).execute(&mut *connection).await?;
        offset += CHUNK_SIZE as i64;
    }
    Ok(to)
}
