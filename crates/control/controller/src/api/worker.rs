//! The endpoints that exist only for workers.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, domain_migration, workers};
use flynn_endpoints::Endpoints;
use flynn_store::{Result, parse_uuid};
use flynn_types::controller::Deployment;
use flynn_types::database::WorkerLogin;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new().post("/worker-login", Permission::Platform, "The user of the database for a worker", login).post(
        "/domain-migrations/{id}/steps",
        Permission::Platform,
        "Continue a change of the domain; returns the deployment to wait for, or null at the end",
        advance_migration,
    )
}

async fn login(State(api): State<ApiState>, caller: Caller) -> Result<Json<WorkerLogin>> {
    workers::login(&api, &caller).await.map(Json)
}

async fn advance_migration(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<Option<Deployment>>> {
    domain_migration::advance(&api, parse_uuid(&id)?).await.map(Json)
}
