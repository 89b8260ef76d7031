//! The dumps of the databases in instances, as a cluster backup holds them: in a table of the controller's database.
//!
//! That way, every client's backup is complete, even one that knows only `pg_dumpall`.

use std::io;

use bytes::Bytes;
use flynn_types::database::DatabaseLimits;
use futures_util::Stream;
use sqlx::PgConnection;

/// Returns the ids of the tenants that have both a resource and a dump.
pub async fn waiting(sql: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = "SELECT external_id FROM public.resources JOIN public.saved_dumps USING (external_id) WHERE deleted_at IS NULL AND position = 0";
    sqlx::query_scalar(query).fetch_all(sql).await
}

/// Streams one dump. An empty row marks its end, so a dump that lacks rows fails.
pub fn read(sql: PgConnection, tenant: String) -> impl Stream<Item = io::Result<Bytes>> + Send {
    futures_util::stream::try_unfold((sql, tenant, 0_i64), |(mut sql, tenant, position)| async move {
        let query = sqlx::query_scalar("SELECT bytes FROM saved_dumps WHERE external_id = $1 AND position = $2");
        let bytes: Vec<u8> = query.bind(&tenant).bind(position).fetch_one(&mut sql).await.map_err(io::Error::other)?;
        Ok((!bytes.is_empty()).then(|| (bytes.into(), (sql, tenant, position + 1))))
    })
}

pub async fn limits(sql: &mut PgConnection, external_id: &str) -> sqlx::Result<DatabaseLimits> {
    let query = sqlx::query_scalar("SELECT limits FROM public.saved_dumps WHERE external_id = $1 AND position = 0");
    query.bind(external_id).fetch_one(sql).await.map(|sqlx::types::Json(limits)| limits)
}
