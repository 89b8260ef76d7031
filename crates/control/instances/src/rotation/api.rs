//! Checks a request for a rotation, and starts the operation.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, audit, operations};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_operations::NewOperation;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::access::Action;
use flynn_types::operation::Operation;
use flynn_types::rotation::RESOURCE_ROTATION;

use super::notes::Notes;
use crate::logins::Database;

pub(crate) fn endpoints() -> Endpoints {
    Endpoints::new()
        .post(
            "/apps/{app}/resources/{id}/rotate",
            Permission::App(Action::Deploy),
            "Give a database a new password, and restart its apps (asynchronous)",
            start,
        )
        .parameter::<bool>("immediate", "Ends the old password first, so the apps fail until they have restarted")
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Options {
    immediate: bool,
}

async fn start(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, resource_id)): Path<(String, String)>,
    QueryInput(options): QueryInput<Options>,
) -> Result<Json<Operation>> {
    let mut change = api.change().await?;
    store::app::lock(change.sql(), &app.id).await?; // waits for a deletion of the app
    let database = Database::of_app(change.sql(), &caller, Action::Deploy, &app, &resource_id).await?;

    // The apps stay free, because the operation itself deploys them. A move of this resource waits for it.
    let notes =
        Notes { resource_id: database.resource.id.clone(), is_immediate: options.immediate, ..Notes::default() };
    let new = NewOperation {
        kind: RESOURCE_ROTATION,
        app_id: app.uuid()?.0,
        objects: vec![store::parse_uuid(&resource_id)?],
        description: format!("Rotate the password of {}", database.engine.provider),
        author: audit::author(),
        steps: notes.steps(database.has_further_users()),
        data: serde_json::json!(notes),
    };
    let operation = flynn_operations::start(change.sql(), new).await.map_err(operations::request_error)?;
    audit::describe(format!("Rotate the password of the {} resource {resource_id}", database.engine.provider));
    change.commit().await?;

    api.wakeups.operations.wake();
    Ok(Json(operation))
}
