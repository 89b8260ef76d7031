//! Redeploys the system apps whose environment holds the domain or its certificate.

use flynn_store as store;
use flynn_store::{Error, HasUuid as _, Result};
use flynn_types::controller::{App, Deployment, Release, TlsCert};
use flynn_types::secret::Secret;

use crate::auth::Caller;
use crate::deployments;
use crate::platform_guard::PlatformGuard;
use crate::releases::{self, ReleaseOptions};
use crate::state::ApiState;

/// The desired environment variables of an app.
pub(super) struct EnvChange {
    app: &'static str,
    env: [(&'static str, Secret); 2],
}

/// Returns the changes in order: routes of new apps get the new domain before the router gets its certificate.
pub(super) fn changes(domain: &str, certificate: &TlsCert) -> [EnvChange; 2] {
    [
        EnvChange {
            app: "controller",
            env: [("DEFAULT_ROUTE_DOMAIN", domain.into()), ("CA_CERT", certificate.ca_cert.clone().into())],
        },
        EnvChange {
            app: "router",
            env: [("TLSCERT", certificate.cert.clone().into()), ("TLSKEY", certificate.key.clone().into())],
        },
    ]
}

impl EnvChange {
    /// Whether a release has all of the values.
    fn is_in(&self, release: &Release) -> bool {
        self.env.iter().all(|(name, value)| release.env.get(*name) == Some(value.expose()))
    }

    /// Returns a copy of `release` with the new values.
    fn applied(&self, release: &Release) -> Release {
        let mut next = Release { id: String::new(), created_at: None, ..release.clone() };
        next.env.extend(self.env.iter().map(|(name, value)| ((*name).to_owned(), value.expose().clone())));
        next
    }
}

/// Returns the deployment to wait for, or `None` if the app has the new values, does not run, or does not exist.
pub(super) async fn redeploy(api: &ApiState, change: &EnvChange) -> Result<Option<Deployment>> {
    let mut sql = api.sql().await?;
    let app = match store::app::get(&mut sql, change.app).await {
        Err(Error::NotFound) => return Ok(None),
        app => app?,
    };

    // An earlier step may have started it.
    if let Some(id) = store::deployment::unfinished(&mut sql, app.uuid()?).await? {
        return store::deployment::get(&mut sql, id).await.map(Some);
    }

    let Some(current) = store::release::current_of(&mut sql, &app).await? else { return Ok(None) };
    if change.is_in(&current) {
        return Ok(None);
    }
    let shown = releases::pending::as_shown(&mut sql, &app, current).await?;
    drop(sql);

    let next = find_or_create(api, &app, change.applied(&shown)).await?;
    let deployment = deployments::create(api, &Caller::cluster_key(), PlatformGuard::ENFORCED, &app, &next.id).await?;
    Ok(deployment.finished_at.is_none().then_some(deployment))
}

/// Reuses the release of a step that was interrupted, or whose deployment failed.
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
