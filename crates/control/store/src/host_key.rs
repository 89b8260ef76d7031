//! `host_keys`: the SSH keys that git servers have shown to an app's builds.

use flynn_types::source::HostKey;
use sqlx::PgConnection;

use crate::error::Result;
use crate::id::AppUuid;

/// The fingerprints are empty.
pub async fn of_app(sql: &mut PgConnection, app_id: AppUuid) -> Result<Vec<HostKey>> {
    let rows = sqlx::query_as("SELECT host, algorithm, public FROM host_keys WHERE app_id = $1 ORDER BY host");
    let rows: Vec<(String, String, String)> = rows.bind(app_id).fetch_all(sql).await?;
    Ok(rows
        .into_iter()
        .map(|(host, algorithm, public)| HostKey { host, algorithm, public, ..HostKey::default() })
        .collect())
}

/// Never replaces the key of a server.
pub async fn insert(sql: &mut PgConnection, app_id: AppUuid, key: &HostKey) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO host_keys (app_id, host, algorithm, public) VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING",
    );
    insert.bind(app_id).bind(&key.host).bind(&key.algorithm).bind(&key.public).execute(sql).await?;
    Ok(())
}

pub async fn delete_all(sql: &mut PgConnection, app_id: AppUuid) -> Result<()> {
    sqlx::query("DELETE FROM host_keys WHERE app_id = $1").bind(app_id).execute(sql).await?;
    Ok(())
}
