//! Deploys a system app with other values for some of its variables.

use flynn_store as store;
use flynn_store::{Error, HasUuid as _, Result};
use flynn_types::controller::{App, Deployment, Release};

use crate::auth::Caller;
use crate::deployments;
use crate::platform_guard::PlatformGuard;
use crate::releases::{self, ReleaseOptions};
use crate::state::ApiState;

/// Returns the deployment to wait for before the next call. That may be an earlier one, with other values.
///
/// Returns `None` if the app has the values, does not run, or does not exist.
pub async fn deploy(api: &ApiState, app: &str, env: &[(&str, &str)]) -> Result<Option<Deployment>> {
    let mut sql = api.sql().await?;
    let app = match store::app::get(&mut sql, app).await {
        Err(Error::NotFound) => return Ok(None),
        app => app?,
    };

    if let Some(id) = store::deployment::unfinished(&mut sql, app.uuid()?).await? {
        return store::deployment::get(&mut sql, id).await.map(Some);
    }

    let Some(current) = store::release::current_of(&mut sql, &app).await? else { return Ok(None) };
    if env.iter().all(|(name, value)| current.env.get(*name).map_or("", String::as_str) == *value) {
        return Ok(None);
    }
    let shown = releases::pending::as_shown(&mut sql, &app, current).await?;
    drop(sql);

    let mut next = Release { id: String::new(), created_at: None, ..shown };
    next.env.extend(env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    let next = find_or_create(api, &app, next).await?;
    let deployment = deployments::create(api, &Caller::cluster_key(), PlatformGuard::ENFORCED, &app, &next.id).await?;
    Ok(deployment.finished_at.is_none().then_some(deployment))
}

/// Reuses the release of a call that was interrupted, or whose deployment failed.
async fn find_or_create(api: &ApiState, app: &App, expected: Release) -> Result<Release> {
    let existing = store::release::of_app(&mut *api.sql().await?, app.uuid()?).await?;
    let is_same = |release: &Release| {
        release.env == expected.env
            && release.processes == expected.processes
            && release.artifact_ids == expected.artifact_ids
    };

    match existing.into_iter().map(|release| release.object).find(is_same) {
        Some(release) => Ok(release),
        None => releases::create(api, &Caller::cluster_key(), expected, ReleaseOptions::default()).await,
    }
}
