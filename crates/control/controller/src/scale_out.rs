//! Replicates the platform and all database servers of a single host that two others have joined: `flynn cluster scale-out`.
//!
//! It is an operation of `flynn-operations` with two kinds of steps. `accept` restarts a database server so that it accepts other
//! peers, and `scale` gives a system app the number of jobs that the catalogue names. Neither can be undone, and neither does harm
//! if the rest is missing, so a failed scale-out is simply started again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::Json;
use axum::extract::State;
use flynn_catalogue::{Catalogue, Component};
use flynn_core::auth::Permission;
use flynn_core::{ApiState, audit, formations, hosts, operations, system_env};
use flynn_endpoints::Endpoints;
use flynn_operations::{Attempt, Kind, NewOperation, StepError};
use flynn_store::{self as store, DeploymentUuid, Error, HasUuid as _, Result};
use flynn_types::controller::{App, DeploymentStatus, Processes, Release};
use flynn_types::engine::{InstanceName, ResourceOptions};
use flynn_types::error::ApiError;
use flynn_types::maintenance::SCALE_OUT;
use flynn_types::operation::Operation;
use sqlx::PgConnection;
use uuid::Uuid;

const MIN_HOSTS: usize = 3;
const PLATFORM_DATABASE: &str = "postgres";
/// Stands for the whole cluster among the objects that operations lock.
const CLUSTER: Uuid = Uuid::max();
/// The first copy of a large database takes long.
const STEP_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn endpoints() -> Endpoints {
    let summary = "Replicate the platform and its databases, as an operation of the app controller";
    Endpoints::new().post("/cluster/scale-out", Permission::Cluster, summary, start)
}

pub(crate) fn kind(api: &ApiState) -> Arc<dyn Kind> {
    Arc::new(ScaleOut(api.clone()))
}

/// Returns the running scale-out if there is one.
async fn start(State(api): State<ApiState>) -> Result<Json<Operation>> {
    let hosts = hosts::all_if_any(&api).await?.len();
    if hosts < MIN_HOSTS {
        let text = format!("the cluster has {hosts} of {MIN_HOSTS} hosts: add the others first");
        return Err(ApiError::conflict(text).into());
    }

    let mut change = api.change().await?;
    if let Some(running) = flynn_operations::holder_of(change.sql(), CLUSTER).await? {
        return Ok(Json(running));
    }
    let new = NewOperation {
        kind: SCALE_OUT,
        app_id: store::app::get(change.sql(), "controller").await?.uuid()?.0,
        objects: vec![CLUSTER],
        description: "Replicate the cluster".to_owned(),
        author: audit::author(),
        steps: steps(change.sql()).await?,
        data: serde_json::json!({}),
    };
    let operation = flynn_operations::start(change.sql(), new).await.map_err(operations::request_error)?;
    audit::describe("Replicate the cluster".to_owned());
    change.commit().await?;

    api.wakeups.operations.wake();
    Ok(Json(operation))
}

async fn steps(sql: &mut PgConnection) -> Result<Vec<(String, String)>> {
    let accept = |app: &str| (format!("accept {app}"), format!("Let {app} accept other peers"));
    let scale = |app: &str| (format!("scale {app}"), format!("Replicate {app}"));

    let mut steps = vec![accept(PLATFORM_DATABASE)];
    let has_replicas = |component: &&Component| component.declaration.replicas().values().any(|count| *count > 1);
    steps.extend(Catalogue::own().active().filter(has_replicas).map(|component| scale(&component.name)));

    for app in store::instance::directory(sql).await?.instances.keys() {
        let (Some(name), Some((_, release))) = (InstanceName::parse(app), with_release(sql, app).await?) else {
            continue;
        };
        if !ResourceOptions::of_instance(name, &release).cache {
            steps.extend([accept(app), scale(app)]);
        }
    }
    Ok(steps)
}

/// Returns `None` for an app that is not installed, or was deleted meanwhile.
async fn with_release(sql: &mut PgConnection, name: &str) -> Result<Option<(App, Release)>> {
    let app = match store::app::get(sql, name).await {
        Err(Error::NotFound) => return Ok(None),
        app => app?,
    };
    let release = store::release::current_of(sql, &app).await?;
    Ok(release.filter(|_| app.is_system()).map(|release| (app, release)))
}

struct ScaleOut(ApiState);

#[async_trait]
impl Kind for ScaleOut {
    fn name(&self) -> &'static str {
        SCALE_OUT
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let step = async {
            attempt.make_irreversible(&mut *self.0.sql().await?, &BTreeMap::new(), &[]).await?;
            match attempt.step.split_once(' ') {
                Some(("accept", app)) => accept_peers(&self.0, app).await,
                Some(("scale", app)) => scale_up(&self.0, attempt, app).await,
                _ => Err(ApiError::internal(format!("unknown step {}", attempt.step)).into()),
            }
        };

        let ended = tokio::time::timeout(STEP_TIMEOUT, operations::run_step(attempt, step)).await;
        ended.map_err(|_| {
            StepError::Permanent("the step has not ended within an hour; see flynn-host status".to_owned())
        })?
    }

    /// Only an operation that has not begun can be cancelled.
    async fn undo(&self, _: &Attempt) -> Result<(), StepError> {
        Ok(())
    }
}

async fn accept_peers(api: &ApiState, app: &str) -> Result<()> {
    loop {
        let env = store::release::system_env(&mut *api.sql().await?, app).await?;
        let change: &[_] =
            if env.get("SINGLETON").is_some_and(|it| it == "true") { &[("SINGLETON", "false")] } else { &[] };
        let Some(mut deployment) = system_env::deploy(api, app, change).await? else { return Ok(()) };

        while deployment.finished_at.is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
            deployment = store::deployment::get(&mut *api.sql().await?, DeploymentUuid::parse(&deployment.id)?).await?;
        }
        if deployment.status == Some(DeploymentStatus::Failed) {
            return Err(ApiError::conflict(format!("{app} could not restart; see flynn -a {app} deployment")).into());
        }
    }
}

async fn scale_up(api: &ApiState, attempt: &Attempt, name: &str) -> Result<()> {
    let of_instance = InstanceName::parse(name).map(Component::of_instance);
    let Some(component) = of_instance.as_ref().or(Catalogue::own().component(name)) else { return Ok(()) };

    let mut change = api.change().await?;
    let Some((app, _)) = with_release(change.sql(), name).await? else { return Ok(()) };
    let app = store::app::lock(change.sql(), &app.id).await?;
    attempt.save(change.sql(), &serde_json::json!({})).await?;
    if store::deployment::has_unfinished(change.sql(), app.uuid()?).await? {
        return Err(ApiError::unavailable(format!("{name} is being deployed")).into());
    }

    let release = store::release::current_of(change.sql(), &app).await?.ok_or(Error::NotFound)?;
    let (app_id, release_id) = (app.uuid()?, release.uuid()?);
    let stored = store::formation::find(change.sql(), app_id, release_id).await?;
    let lacking = lacking_jobs(component, &stored.map(|stored| stored.formation.processes).unwrap_or_default());
    if !lacking.is_empty() {
        formations::put_back(&mut change, &app, &release, lacking, None).await?;
    }
    change.commit().await?;

    loop {
        let stored = store::formation::find(&mut *api.sql().await?, app_id, release_id).await?;
        if stored.is_none_or(|stored| stored.pending_request.is_none()) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the counts to raise. An optional component that an operator has scaled to zero stays off.
fn lacking_jobs(component: &Component, current: &Processes) -> Processes {
    let mut lacking = component.declaration.replicas();
    lacking.retain(|kind, replicas| {
        let count = current.get(kind).copied().unwrap_or_default();
        let is_switched_off = count == 0 && !component.is_required();
        *replicas > count.max(1) && !is_switched_off
    });
    lacking
}
