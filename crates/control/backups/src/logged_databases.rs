//! Finds the databases whose servers have an archived log.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use flynn_destination::log_index::LoggedDatabase;
use flynn_store::Result;
use sqlx::PgConnection;

/// Returns the databases of apps in PostgreSQL and MariaDB, oldest first.
pub(crate) async fn list(sql: &mut PgConnection) -> Result<Vec<LoggedDatabase>> {
    let rows = sqlx::query_as::<_, (String, String, String, DateTime<Utc>)>(
        "SELECT r.resource_id::text, coalesce(substring(external_id FROM '^/instances/([^/]+)/'), 'postgres'),
                format('the %s resource %s of %s', p.name, r.resource_id, min(a.name)), r.created_at
         FROM resources r JOIN providers p USING (provider_id) JOIN app_resources USING (resource_id) JOIN apps a USING (app_id)
         WHERE r.deleted_at IS NULL AND a.meta->>'flynn-system-app' IS DISTINCT FROM 'true'
           AND r.resource_id NOT IN (TABLE lost_tenants)
           AND (external_id ~ '^/instances/flynn-(postgres|mariadb)-'
                OR external_id ~ '^/databases/' AND p.url = 'http://postgres-api.discoverd/databases')
         GROUP BY r.resource_id, p.name ORDER BY r.created_at, r.resource_id",
    );

    let mut databases = Vec::new();
    for (resource, server, description, created_at) in rows.fetch_all(sql).await? {
        databases.push(LoggedDatabase { resource, server, description, created_at });
    }
    Ok(databases)
}

/// Returns the servers that have a log and the database of an app.
pub(crate) async fn servers(sql: &mut PgConnection) -> Result<Vec<String>> {
    let servers: BTreeSet<_> = list(sql).await?.into_iter().map(|database| database.server).collect();
    Ok(servers.into_iter().collect())
}
