//! Deployments. The worker carries them out.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::{ApiState, deployments};
use flynn_endpoints::{Endpoints, Input, Page, QueryInput, ReleaseRef};
use flynn_store as store;
use flynn_store::{DeploymentUuid, HasUuid as _, Result};
use flynn_types::access::{Action, WithAuthor};
use flynn_types::controller::Deployment;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .post("/apps/{app}/deploy", Permission::App(Action::Deploy), "Deploy a release (asynchronous)", create)
        .forcible()
        .request::<ReleaseRef>()
        .get("/apps/{app}/deployments", Permission::App(Action::Read), "Deployments of an app, newest first", list)
        .query::<Page>()
        .get("/deployments/{id}", Permission::Deployment(Action::Read), "A deployment", read)
        .delete(
            "/deployments/{id}",
            Permission::Deployment(Action::Deploy),
            "Cancel a deployment and roll it back",
            cancel,
        )
}

async fn list(
    State(api): State<ApiState>,
    QueryInput(page): QueryInput<Page>,
    Authorized(app): Authorized,
) -> Result<Json<Vec<WithAuthor<Deployment>>>> {
    let mut sql = api.sql().await?;
    Ok(Json(
        page.of(store::deployment::of_app(&mut sql, app.uuid()?).await?, |deployment| deployment.object.id.clone())?,
    ))
}

async fn read(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Deployment>> {
    Ok(Json(store::deployment::get(&mut *api.sql().await?, DeploymentUuid::parse(&id)?).await?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Input(ReleaseRef { id, .. }): Input<ReleaseRef>,
) -> Result<Json<Deployment>> {
    deployments::create(&api, &caller, guard, &app, &id.unwrap_or_default()).await.map(Json)
}

async fn cancel(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Deployment>> {
    deployments::cancel(&api, DeploymentUuid::parse(&id)?).await.map(Json)
}
