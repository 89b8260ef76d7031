//! Starts and cancels deployments. The worker carries them out.

use std::time::Duration;

use flynn_database::tasks::{DeploymentTask, Start, Task};
use flynn_store as store;
use flynn_store::{Change, DeploymentUuid, HasUuid, NewEvent, Op, ReleaseUuid, Result, invalid};
use flynn_types::controller::{
    App, Deployment, DeploymentEvent, DeploymentStatus, EventType, Release, Strategy, app_meta,
};
use flynn_types::error::ApiError;
use flynn_types::team::TeamLimit;

use crate::app_data::attachments;
use crate::auth::Caller;
use crate::limits::LimitCheck;
use crate::platform_guard::PlatformGuard;
use crate::quota::{self, Demand};
use crate::releases::{make_current, of_app};
use crate::state::ApiState;
use crate::{audit, history, operations};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Existing clients compare this text.
const IN_PROGRESS: &str = "Cannot create deploy, there is already one in progress for this app.";

/// Hands a deployment to the worker. An app without jobs gets the release at once.
pub async fn create(
    api: &ApiState,
    caller: &Caller,
    guard: PlatformGuard,
    app: &App,
    release_id: &str,
) -> Result<Deployment> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    operations::check_not_held(change.sql(), &app.id).await?;
    operations::check_not_half_restored(&app)?;
    let release = of_app(&mut change, &app, release_id).await?;
    guard.check_release(change.sql(), &app, &release).await?;

    audit::describe(format!("Deploy the release {}", release.id));
    let limits = LimitCheck::of_app(change.sql(), caller, &app, &[TeamLimit::Disk]).await?;
    let deployment = begin(&mut change, caller, &app, release).await?;
    limits.finish(change.sql()).await?;
    change.commit().await?;
    Ok(deployment)
}

/// Does the work of [`create`] in the caller's transaction. The caller holds the app's lock.
pub async fn begin(change: &mut Change, caller: &Caller, app: &App, release: Release) -> Result<Deployment> {
    // The table's index does not cover this. A deployment that hands a volume over runs no job for a while, so a second one would
    // be stored as finished, and would switch the release under it.
    if store::deployment::has_unfinished(change.sql(), app.uuid()?).await? {
        return Err(invalid("", IN_PROGRESS));
    }

    attachments::settle(change.sql(), app).await?;
    history::catch_up(change.sql(), app).await?;

    let (old, deployment) = snapshot(change, app, &release).await?;
    if let Some(old) = old.as_ref().filter(|_| caller.is_bound_by_teams()) {
        let before = Demand::of_formation(old, &deployment.processes);
        let after = Demand::of_formation(&release, &deployment.processes);
        quota::check(change.sql(), app, after.beyond(before)).await?;
    }
    let nothing_runs = deployment.processes.values().sum::<i64>() == 0;
    let status = if nothing_runs { DeploymentStatus::Complete } else { DeploymentStatus::Pending };
    let deployment = Deployment { status: Some(status), ..deployment };
    let kind = kind(old.as_ref(), &release);
    let deployment = store::deployment::insert(change.sql(), &deployment, kind, nothing_runs).await?;

    if nothing_runs {
        make_current(change, app, &release).await?;
    } else {
        let id = DeploymentUuid::parse(&deployment.id)?;
        if let Some(entry) = history::record_deployment(change.sql(), app, release.uuid()?, id).await? {
            change.log(&app.id, format!("deploying v{}: {}", entry.number, entry.description));
        }
        Task::Deployment(task_of(&deployment)).enqueue(change.sql(), Start::Now).await?;
    }
    let event = DeploymentEvent {
        app_id: app.id.clone(),
        deployment_id: deployment.id.clone(),
        release_id: release.id,
        status: Some(status),
        ..DeploymentEvent::default()
    };
    change.emit(NewEvent::new(EventType::Deployment, &deployment.id, &event).app_str(&app.id).op(Op::Create));
    Ok(deployment)
}

/// Cancels a running deployment, which the worker then rolls back. Idempotent.
pub async fn cancel(api: &ApiState, id: DeploymentUuid) -> Result<Deployment> {
    let mut change = api.change().await?;
    let before_lock = store::deployment::get(change.sql(), id).await?;
    // Finishing a deployment and switching the app's release take this lock too.
    let app = store::app::lock(change.sql(), &before_lock.app_id).await?;
    let deployment = store::deployment::get(change.sql(), id).await?;
    if deployment.finished_at.is_some() {
        let status = deployment.status.unwrap_or_default().as_str();
        return Err(ApiError::conflict(format!("deployment {id} has already finished: it is {status}")).into());
    }
    if app.release_id == deployment.new_release_id {
        let text =
            format!("the app has the release of deployment {id} already: deploy the previous release to roll back");
        return Err(ApiError::conflict(text).into());
    }
    store::deployment::cancel(change.sql(), id).await?;
    task_of(&deployment).wake(change.sql()).await?;
    change.commit().await?;
    Ok(deployment)
}

/// Waits until a deployment has ended, which its own timeouts ensure. Returns the reason if it has failed.
pub async fn wait_for_end(api: &ApiState, id: DeploymentUuid) -> Result<Option<String>> {
    loop {
        let deployment = store::deployment::get(&mut *api.sql().await?, id).await?;
        match (deployment.finished_at, deployment.status) {
            (None, _) => tokio::time::sleep(POLL_INTERVAL).await,
            (_, Some(DeploymentStatus::Complete)) => return Ok(None),
            _ => break,
        }
    }

    let select = sqlx::query_scalar(
        "SELECT coalesce(failure, 'its deployment has failed') FROM deployments WHERE deployment_id = $1",
    );
    Ok(Some(select.bind(id).fetch_one(&mut *api.sql().await?).await?))
}

/// Returns the old release, and a deployment with the app's current settings and formation.
async fn snapshot(change: &mut Change, app: &App, release: &Release) -> Result<(Option<Release>, Deployment)> {
    let mut deployment = Deployment {
        app_id: app.id.clone(),
        old_release_id: app.release_id.clone(),
        new_release_id: release.id.clone(),
        strategy: app.strategy.clone(),
        deploy_timeout: app.deploy_timeout,
        deploy_batch_size: batch_size(app)?,
        ..Deployment::default()
    };
    let Ok(old_id) = ReleaseUuid::parse(&app.release_id) else { return Ok((None, deployment)) };
    let old = store::release::get_including_deleted(change.sql(), old_id).await?;
    if let Some(stored) = store::formation::find(change.sql(), app.uuid()?, old_id).await? {
        (deployment.processes, deployment.tags) = (stored.formation.processes, stored.formation.tags);
    }
    if app.strategy == Strategy::Sirenia.as_str()
        && let Some(kind) = old.env.get("SIRENIA_PROCESS").or(release.env.get("SIRENIA_PROCESS"))
    {
        // Includes peers that an earlier deployment could not roll back: they belong to the same cluster.
        let formations = store::formation::of_app(change.sql(), app.uuid()?).await?;
        let peers = formations.iter().filter_map(|formation| formation.processes.get(kind)).sum::<i64>();
        if peers > 0 {
            deployment.processes.insert(kind.clone(), peers);
        }
    }
    Ok((Some(old), deployment))
}

fn task_of(stored: &Deployment) -> DeploymentTask {
    DeploymentTask { id: stored.id.parse().expect("the column has the type uuid") }
}

fn batch_size(app: &App) -> Result<Option<i32>> {
    let Some(text) = app.meta.get(app_meta::DEPLOY_BATCH_SIZE) else { return Ok(None) };
    match text.parse() {
        Ok(size) if size > 0 => Ok(Some(size)),
        // Other strategies ignore the batch size.
        _ if app.strategy != Strategy::InBatches.as_str() => Ok(None),
        _ => Err(invalid(
            "",
            format!("the app's meta {} is {text:?}, it must be a number of jobs", app_meta::DEPLOY_BATCH_SIZE),
        )),
    }
}

fn kind(old: Option<&Release>, new: &Release) -> &'static str {
    let old = old.map_or(&[][..], |release| &release.artifact_ids);
    if old == new.artifact_ids { "config" } else { "code" }
}
