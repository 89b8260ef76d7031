//! Changes the system app of an instance. The rules are those of any other app, and so are the events and the audit log.
//!
//! The rules are boxed, because their futures are large, and each function that wraps a future holds two copies of it.

use flynn_core::auth::Caller;
use flynn_core::deleted::{self, Deletion};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::releases::{self, ReleaseOptions};
use flynn_core::{ApiState, apps, audit, deployments, formations};
use flynn_store as store;
use flynn_store::{HasUuid as _, Result};
use flynn_types::controller::{App, Formation, Processes, Release};

pub(crate) async fn create(api: &ApiState, app: App) -> Result<App> {
    let caller = Caller::cluster_key();
    let creating = Box::pin(apps::create(api, &caller, app, String::new()));
    audit::as_cluster_key(api, "POST /apps", "Create an app", creating).await
}

/// Stores a release and deploys it. The app has no jobs yet, so the deployment ends at once.
pub(crate) async fn deploy(api: &ApiState, app: &App, release: Release) -> Result<Release> {
    let caller = Caller::cluster_key();
    let release = Release { app_id: app.id.clone(), ..release };
    let creating = Box::pin(releases::create(api, &caller, release, ReleaseOptions::default()));
    let release = audit::as_cluster_key(api, "POST /releases", "Create a release", creating).await?;

    let request = format!("POST /apps/{}/deploy", app.id);
    let deploying = Box::pin(deployments::create(api, &caller, PlatformGuard::ENFORCED, app, &release.id));
    change(api, app, &request, "Deploy a release", deploying).await?;
    Ok(release)
}

/// Also stops an instance, which the guard would refuse to anybody else.
pub(crate) async fn scale(api: &ApiState, app: &App, release_id: &str, processes: Processes) -> Result<()> {
    let caller = Caller::cluster_key();
    let formation = Formation { processes, ..Formation::default() };
    let request = format!("PUT /apps/{}/formations/{release_id}", app.id);
    let scaling = Box::pin(formations::set(api, &caller, PlatformGuard::FORCED, app, release_id, formation));
    change(api, app, &request, "Scale", scaling).await.map(drop)
}

/// Hands the deletion to the worker.
pub(crate) async fn delete(api: &ApiState, app: &App) -> Result<()> {
    let request = format!("DELETE /apps/{}", app.name);
    let deleting = Box::pin(deleted::delete_app(api, PlatformGuard::FORCED, app, Deletion::Purge));
    change(api, app, &request, "Delete an app and its objects", deleting).await
}

/// Applies a rule to an app that exists, with an entry of the audit log that names the app.
async fn change<T>(
    api: &ApiState,
    app: &App,
    request: &str,
    description: &str,
    rule: impl Future<Output = Result<T>>,
) -> Result<T> {
    let applying = async {
        let owned = store::access::get(&mut *api.sql().await?, app.uuid()?).await?;
        audit::concerns_app(&owned, false);
        rule.await
    };
    audit::as_cluster_key(api, request, description, applying).await
}
