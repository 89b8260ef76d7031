//! Publishes the members of all projects to the hosts, and deletes the projects whose apps are gone for good.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_background::{Outcome, Task};
use flynn_core::ApiState;
use flynn_store::Result;
use flynn_types::controller::app_meta;
use flynn_types::error::ApiError;
use flynn_types::project::{Directory, Member, SERVICE};
use sqlx::PgConnection;
use uuid::Uuid;

/// Covers a discovery that has lost its state.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Below the limit of a document in discovery. That is enough for about 4,000 apps.
const MAX_DIRECTORY_BYTES: usize = 400 << 10;

pub(crate) fn task(api: &ApiState) -> Task {
    Task::new("projects", REFRESH_INTERVAL, api.clone(), pass).retry_after(RETRY_DELAY).woken_by(&api.wakeups.projects)
}

async fn pass(api: ApiState) -> Result<Outcome> {
    publish(&api).await?;

    let clean_up = sqlx::query(
        "WITH uploads AS (DELETE FROM project_uploads WHERE created_at < now() - interval '6 hours')
         DELETE FROM projects p WHERE operation_id IS NOT NULL AND NOT EXISTS (SELECT FROM project_apps m JOIN apps ON app_id = m.id
           WHERE project_id = p.id AND (deleted_at IS NULL OR m.id IN (SELECT id FROM deleted_objects)))",
    );
    clean_up.execute(&mut *api.sql().await?).await?;
    Ok(Outcome::Done)
}

pub(crate) async fn publish(api: &ApiState) -> Result<()> {
    let Some(discoverd) = api.discoverd() else { return Ok(()) };
    let failed = |err| ApiError::unavailable(format!("cannot publish the apps of projects: {err}"));

    // Read first, so that the write fails if another controller has published a later state meanwhile.
    let document = discoverd.document::<serde_json::Value>(SERVICE);
    let stored = document.read().await.map_err(failed)?;
    let (index, old) = stored.map_or((0, serde_json::json!([])), |revision| (revision.index, revision.value));
    let new = directory(&mut *api.sql().await?).await?;

    let new = serde_json::json!(new);
    if new != old {
        document.compare_and_set(index, new).await.map_err(failed)?;
    }
    Ok(())
}

/// Fails in a transaction that would keep all projects from being published.
pub(crate) async fn check_size(sql: &mut PgConnection) -> Result<()> {
    let directory = directory(sql).await?;
    if serde_json::json!(directory).to_string().len() > MAX_DIRECTORY_BYTES {
        return Err(ApiError::conflict("the cluster's projects have as many apps and names as it can hold").into());
    }
    Ok(())
}

async fn directory(sql: &mut PgConnection) -> Result<Directory> {
    let select = sqlx::query_as(
        "SELECT project_id, m.id::text, short_names, coalesce(a.meta->>$1, a.name) || '-web'
         FROM project_members m JOIN apps a ON a.app_id = m.id WHERE short_names <> '{}'",
    );
    let rows: Vec<(Uuid, String, Vec<String>, String)> = select.bind(app_meta::SERVICE_PREFIX).fetch_all(sql).await?;

    let mut projects = BTreeMap::<Uuid, BTreeMap<_, _>>::new();
    for (project, app, names, service) in rows {
        projects.entry(project).or_default().insert(app, Member { names: names.into_iter().collect(), service });
    }
    Ok(projects.into_values().collect())
}
