//! The rules for changing how many jobs of a release run.

mod expand;
mod scale;

pub use expand::expand;
pub use scale::put_back;
pub(crate) use scale::scale_to_zero;

use flynn_store as store;
use flynn_store::{Change, Error, HasUuid as _, ReleaseUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{App, Formation, Release, ScaleRequest, ScaleRequestEvent, ScaleRequestState};

use crate::audit;
use crate::auth::Caller;
use crate::operations;
use crate::platform_guard::PlatformGuard;
use crate::state::ApiState;
use scale::FormationUpdate;

/// Locks the app and loads the release. Fails with 404 if either does not exist.
async fn lock_app_with_release(
    change: &mut Change,
    caller: &Caller,
    app: &App,
    release: &str,
) -> Result<(App, Release)> {
    let app = store::app::lock(change.sql(), &app.id).await?;
    let release = store::release::get(change.sql(), ReleaseUuid::parse(release)?).await?;

    // Scaling another release than the current one deploys its code, and makes its variables those of this app.
    if caller.is_bound_by_teams() && release.id != app.release_id {
        if !store::release::belongs_to(change.sql(), release.uuid()?, app.uuid()?).await? {
            return Err(Error::Concealed);
        }
        caller.require(change.sql(), Action::Deploy, &app.id).await?;
    }
    Ok((app, release))
}

fn describe(update: &FormationUpdate) {
    let counts = update.processes.iter().flatten().map(|(kind, count)| format!(" {kind}={count}"));
    audit::describe(format!("Scale{}", counts.collect::<String>()));
}

/// Sets how many jobs of a release run. The scheduler starts and stops them.
pub async fn set(
    api: &ApiState,
    caller: &Caller,
    guard: PlatformGuard,
    app: &App,
    release_id: &str,
    formation: Formation,
) -> Result<Formation> {
    let mut change = api.change().await?;
    let (app, release) = lock_app_with_release(&mut change, caller, app, release_id).await?;
    operations::check_scalable(change.sql(), &app.id).await?;
    if release.artifact_ids.is_empty() {
        return Err(invalid("", "release is not deployable"));
    }
    // An empty formation scales every process type to zero.
    let mut processes = formation.processes;
    if processes.is_empty() {
        processes = release.processes.keys().map(|kind| (kind.clone(), 0)).collect();
    }
    let update =
        FormationUpdate { processes: Some(processes), tags: Some(formation.tags).filter(|tags| !tags.is_empty()) };
    describe(&update);
    scale::check(&api.config, &update, &release, "processes")?;
    guard.check_scale(api, change.sql(), &app, &release, &update.as_formation()).await?;
    scale::apply_within_quota(&mut change, caller, &app, &release, update).await?;
    let stored = store::formation::find(change.sql(), app.uuid()?, release.uuid()?).await?;
    change.commit().await?;
    stored.map(|stored| stored.formation).ok_or(Error::NotFound)
}

/// Stops all jobs of a release.
pub async fn delete(api: &ApiState, caller: &Caller, guard: PlatformGuard, app: &App, release_id: &str) -> Result<()> {
    let mut change = api.change().await?;
    let (app, release) = lock_app_with_release(&mut change, caller, app, release_id).await?;
    operations::check_scalable(change.sql(), &app.id).await?;
    let stopped = Formation {
        processes: release.processes.keys().map(|kind| (kind.clone(), 0)).collect(),
        ..Formation::default()
    };
    guard.check_scale(api, change.sql(), &app, &release, &stopped).await?;
    if !scale_to_zero(&mut change, &app, &release).await? {
        return Err(Error::NotFound);
    }
    change.commit().await
}

/// Creates a scale request. The scheduler also uses this to finish a request, or to say why it is pending.
pub async fn request(
    api: &ApiState,
    caller: &Caller,
    guard: PlatformGuard,
    app: &App,
    release_id: &str,
    input: ScaleRequestEvent,
) -> Result<ScaleRequest> {
    let ScaleRequestEvent { request, error } = input;
    let mut change = api.change().await?;
    let (app, release) = lock_app_with_release(&mut change, caller, app, release_id).await?;
    let request = if request.state == ScaleRequestState::Pending && !error.is_empty() {
        scale::explain(&mut change, &app, &release, &request.id, error).await?
    } else if request.state == ScaleRequestState::Pending {
        operations::check_scalable(change.sql(), &app.id).await?;
        let update = FormationUpdate { processes: request.new_processes, tags: request.new_tags };
        if update.processes.is_none() && update.tags.is_none() {
            return Err(invalid("", "scale request must have either processes or tags set"));
        }
        describe(&update);
        scale::check(&api.config, &update, &release, "new_processes")?;
        guard.check_scale(api, change.sql(), &app, &release, &update.as_formation()).await?;
        scale::apply_within_quota(&mut change, caller, &app, &release, update).await?
    } else {
        scale::finish(&mut change, &app, &release, &request).await?
    };
    change.commit().await?;
    Ok(request)
}
