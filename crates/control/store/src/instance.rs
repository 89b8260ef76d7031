//! The tenants of database instances: which apps use them, which of them are lost, and which are to be removed.

use flynn_certificate::Authority;
use flynn_database::encryption::{decrypt_text, encrypt_text};
use flynn_types::engine::{Directory, InstanceName, TenantId};
use sqlx::{PgConnection, Row as _};

use crate::error::Result;

pub async fn directory(sql: &mut PgConnection) -> Result<Directory> {
    let rows = sqlx::query_as::<_, (String, Vec<String>)>(
        "SELECT a.name, ARRAY(SELECT l.app_id::text FROM resources r JOIN app_resources l USING (resource_id)
           WHERE starts_with(external_id, '/instances/' || a.name || '/') AND r.deleted_at IS NULL AND l.deleted_at IS NULL)
         FROM apps a WHERE a.deleted_at IS NULL AND meta->>'flynn-system-app' = 'true' AND name ~ '^flynn-[a-z]+-[0-9]'
           AND (name !~ '-[0-9a-f]{8}$'
                OR name IN (SELECT split_part(external_id, '/', 3) FROM resources WHERE deleted_at IS NULL))",
    );
    let rows = rows.fetch_all(&mut *sql).await?.into_iter().filter(|(name, _)| InstanceName::parse(name).is_some());
    let instances = rows.map(|(name, apps)| (name, apps.into_iter().collect())).collect();

    let apps = sqlx::query_as::<_, (String, String)>(
        "SELECT external_id, min(a.name) FROM resources r JOIN app_resources l USING (resource_id) JOIN apps a USING (app_id)
         WHERE starts_with(external_id, '/instances/') AND r.deleted_at IS NULL AND l.deleted_at IS NULL GROUP BY 1",
    );
    let apps = apps
        .fetch_all(&mut *sql)
        .await?
        .into_iter()
        .filter_map(|(id, app)| Some((TenantId::parse(&id)?.user, app)))
        .collect();

    let authority = sqlx::query_scalar("SELECT certificate FROM database_authority").fetch_optional(sql).await?;
    Ok(Directory { instances, apps, authority: authority.unwrap_or_default() })
}

/// Returns the cluster's authority, which is `candidate` if there was none yet.
pub async fn authority(sql: &mut PgConnection, candidate: &Authority) -> Result<Authority> {
    let insert =
        sqlx::query("INSERT INTO database_authority (certificate, key) VALUES ($1, $2) ON CONFLICT DO NOTHING");
    insert.bind(&candidate.certificate).bind(encrypt_text(candidate.key.expose())).execute(&mut *sql).await?;

    let row = sqlx::query("SELECT * FROM database_authority").fetch_one(sql).await?;
    Ok(Authority { certificate: row.try_get("certificate")?, key: decrypt_text(&row, "key")?.into() })
}

/// Has the tenant removed after this many seconds. A removal that is due stays due, because it may have begun.
pub async fn remove_after(sql: &mut PgConnection, tenant: &TenantId, seconds: f64) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO tenant_removals VALUES ($1, now() + make_interval(secs => $2))
         ON CONFLICT (external_id) DO UPDATE SET due_at = excluded.due_at WHERE tenant_removals.due_at > now()",
    );
    upsert.bind(tenant.to_string()).bind(seconds).execute(sql).await?;
    Ok(())
}

/// Returns `false` if it is too late.
pub async fn cancel_removal(sql: &mut PgConnection, external_id: &str) -> Result<bool> {
    let delete =
        sqlx::query_scalar("DELETE FROM tenant_removals WHERE external_id = $1 RETURNING due_at > now() + '30 s'");
    Ok(delete.bind(external_id).fetch_optional(sql).await?.unwrap_or(true))
}

pub async fn due_removals(sql: &mut PgConnection) -> Result<Vec<TenantId>> {
    let ids = sqlx::query_scalar::<_, String>(
        "SELECT external_id FROM tenant_removals WHERE due_at <= now()
         EXCEPT SELECT external_id FROM resources WHERE deleted_at IS NULL",
    );
    Ok(ids.fetch_all(sql).await?.iter().filter_map(|id| TenantId::parse(id)).collect())
}

/// Returns the host and the id of each volume that a deleted system app of this name has left.
pub async fn left_volumes(sql: &mut PgConnection, name: &str) -> Result<Vec<(String, String)>> {
    let rows = sqlx::query_as(
        "SELECT host_id, volume_id::text FROM volumes JOIN apps a USING (app_id)
         WHERE a.name = $1 AND a.deleted_at IS NOT NULL AND a.meta->>'flynn-system-app' = 'true'",
    );
    Ok(rows.bind(name).fetch_all(sql).await?)
}

/// Includes the deleted resources, because an undeleted one must not come back as an empty database.
pub async fn mark_tenants_lost(sql: &mut PgConnection, name: InstanceName) -> Result<()> {
    let insert = sqlx::query(
        "INSERT INTO lost_tenants SELECT resource_id FROM resources WHERE starts_with(external_id, $1) ON CONFLICT DO NOTHING",
    );
    insert.bind(format!("/instances/{name}/")).execute(sql).await?;
    Ok(())
}

/// Whether an operator has given up the instance that had this resource's data.
pub async fn is_lost(sql: &mut PgConnection, resource_id: &str) -> Result<bool> {
    let query = sqlx::query_scalar("SELECT EXISTS (SELECT FROM lost_tenants WHERE resource_id::text = $1)");
    Ok(query.bind(resource_id).fetch_one(sql).await?)
}

/// Returns the ids of all resources for which [`is_lost`] holds.
pub async fn lost_resources(sql: &mut PgConnection) -> Result<Vec<String>> {
    Ok(sqlx::query_scalar("SELECT resource_id::text FROM lost_tenants").fetch_all(sql).await?)
}

pub async fn mark_refilled(sql: &mut PgConnection, resource_id: &str) -> Result<()> {
    sqlx::query("DELETE FROM lost_tenants WHERE resource_id::text = $1").bind(resource_id).execute(sql).await?;
    Ok(())
}

pub async fn delete_dump(sql: &mut PgConnection, external_id: &str) -> Result<()> {
    sqlx::query("DELETE FROM saved_dumps WHERE external_id = $1").bind(external_id).execute(sql).await?;
    Ok(())
}
