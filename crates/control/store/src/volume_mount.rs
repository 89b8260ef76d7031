//! `volume_mounts`.

use flynn_types::controller::VolumeMount;
use sqlx::PgConnection;

use crate::error::Result;
use crate::id::AppUuid;

/// Returns the mounts with the ids of their apps.
pub async fn of_apps(sql: &mut PgConnection, apps: &[AppUuid]) -> Result<Vec<(String, VolumeMount)>> {
    let query =
        "SELECT app_id::text, job_type, path, size_bytes FROM volume_mounts WHERE app_id = ANY($1) ORDER BY 2, 3";
    let rows = sqlx::query_as(query).bind(apps).fetch_all(sql).await?;
    Ok(rows
        .into_iter()
        .map(|(app, job_type, path, size_bytes)| (app, VolumeMount { job_type, path, size_bytes }))
        .collect())
}

pub async fn upsert(sql: &mut PgConnection, app_id: AppUuid, mount: &VolumeMount) -> Result<()> {
    let upsert = sqlx::query(
        "INSERT INTO volume_mounts (app_id, job_type, path, size_bytes) VALUES ($1, $2, $3, $4)
         ON CONFLICT (app_id, job_type, path) DO UPDATE SET size_bytes = excluded.size_bytes",
    );
    upsert.bind(app_id).bind(&mount.job_type).bind(&mount.path).bind(mount.size_bytes).execute(sql).await?;
    Ok(())
}

pub async fn delete(sql: &mut PgConnection, app_id: AppUuid, job_type: &str, path: &str) -> Result<()> {
    let delete = sqlx::query("DELETE FROM volume_mounts WHERE app_id = $1 AND job_type = $2 AND path = $3");
    delete.bind(app_id).bind(job_type).bind(path).execute(sql).await?;
    Ok(())
}
