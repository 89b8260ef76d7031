//! Checks a request for a move, and starts the operation.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, audit, operations, resources};
use flynn_endpoints::{Endpoints, Input};
use flynn_instances::Order;
use flynn_operations::NewOperation;
use flynn_store::{self as store, HasUuid as _, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{App, ResourceReq};
use flynn_types::operation::{MoveTarget, Operation, RESOURCE_MOVE};

use crate::notes::Notes;
use crate::steps::STEPS;

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .post(
            "/apps/{app}/resources/{id}/move",
            Permission::App(Action::Deploy),
            "Move a database to another server (asynchronous)",
            start,
        )
        .request::<MoveTarget>()
}

async fn start(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, resource_id)): Path<(String, String)>,
    Input(target): Input<MoveTarget>,
) -> Result<Json<Operation>> {
    if app.is_system() {
        return Err(invalid("", format!("{} is part of the cluster, so its database cannot be moved", app.name)));
    }
    let mut notes = Notes { resource_id, target, ..Notes::default() };

    // Asks the hosts, so it must not hold the app's lock.
    let order = check_order(&api, &caller, &app, &notes).await?;
    order.check_fits(&api).await?;
    notes.quota_memory_bytes = caller.is_bound_by_teams().then(|| order.memory_bytes());

    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let attachment = notes.check_movable(change.sql(), &app).await?;
    resources::check_quota(&mut change, &caller, Some(&app), order.memory_bytes()).await?;

    let label = if attachment.name.is_empty() { &attachment.provider_name } else { &attachment.name };
    let new = NewOperation {
        kind: RESOURCE_MOVE,
        app_id: app.uuid()?.0,
        objects: vec![app.uuid()?.0, store::parse_uuid(&attachment.resource.id)?],
        description: format!("Move {label}"),
        author: audit::author(),
        steps: STEPS.iter().map(|(name, description)| ((*name).to_owned(), (*description).to_owned())).collect(),
        data: serde_json::json!(notes),
    };
    let operation = flynn_operations::start(change.sql(), new).await.map_err(operations::request_error)?;
    audit::describe(format!("Start the operation {} ({})", operation.id, operation.description));
    change.commit().await?;

    api.wakeups.operations.wake();
    Ok(Json(operation))
}

/// A move has the same options and needs the same rights as a clone.
async fn check_order(api: &ApiState, caller: &Caller, app: &App, notes: &Notes) -> Result<Order> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let resource = notes.check_movable(change.sql(), &app).await?.resource;
    let provider = store::resource::get_provider(change.sql(), &resource.provider_id).await?;

    let owners = [store::access::get(change.sql(), app.uuid()?).await?];
    let request = ResourceReq { apps: vec![app.id], config: Some(serde_json::json!(notes.options())) };
    match Order::of(change.sql(), caller, &provider, &request, &owners).await? {
        Some(order) if resources::is_in_our_server(&provider, &resource) => Ok(order),
        _ => Err(invalid(
            "",
            format!("this {} resource is not in a server of this cluster, so it cannot be moved", provider.name),
        )),
    }
}
