//! Checks a request for a move or a restore, and starts the operation.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, audit, operations, resources};
use flynn_endpoints::{Endpoints, Field, Input, Kind, RequestBody, Rule};
use flynn_instances::Order;
use flynn_operations::NewOperation;
use flynn_store::{self as store, HasUuid as _, Result, invalid};
use flynn_types::access::Action;
use flynn_types::backup::LATEST;
use flynn_types::controller::{App, Resource, ResourceReq};
use flynn_types::engine::{ResourceOptions, TenantId};
use flynn_types::operation::{MoveTarget, Operation, RESOURCE_MOVE, RESOURCE_RESTORE, RestorePoint};
use sqlx::PgConnection;

use crate::notes::{Notes, label};
use crate::steps;

/// The past to which a resource goes back, and the server of the copy. A dedicated database stays dedicated, with its memory.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct RestoreRequest {
    #[serde(flatten)]
    point: RestorePoint,
    #[serde(flatten)]
    target: MoveTarget,
}

impl RequestBody for RestoreRequest {
    const RULES: &[Rule] = &[];
    const FIELDS: &[Field] = &[
        ("backup", Kind::Text(255)),
        ("at", Kind::Time),
        ("dedicated", Kind::Bool),
        ("memory_bytes", Kind::Number(0, i64::MAX)),
    ];
}

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .post(
            "/apps/{app}/resources/{id}/move",
            Permission::App(Action::Deploy),
            "Move a database to another server (asynchronous)",
            start_move,
        )
        .request::<MoveTarget>()
        .post(
            "/apps/{app}/resources/{id}/restore",
            Permission::App(Action::Deploy),
            "Switch the app to a copy of a database's past (asynchronous); also needs the actions run, reveal and manage",
            start_restore,
        )
        .request::<RestoreRequest>()
}

async fn start_move(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, resource_id)): Path<(String, String)>,
    Input(target): Input<MoveTarget>,
) -> Result<Json<Operation>> {
    start(&api, &caller, &app, Notes { resource_id, target, ..Notes::default() }).await.map(Json)
}

async fn start_restore(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, resource_id)): Path<(String, String)>,
    Input(RestoreRequest { mut point, target }): Input<RestoreRequest>,
) -> Result<Json<Operation>> {
    if point.backup.is_none() && point.at.is_none() {
        point.backup = Some(LATEST.to_owned());
    }
    start(&api, &caller, &app, Notes { resource_id, target, point: Some(point), ..Notes::default() }).await.map(Json)
}

async fn start(api: &ApiState, caller: &Caller, app: &App, mut notes: Notes) -> Result<Operation> {
    let (kind, participle) = if notes.is_restore() { (RESOURCE_RESTORE, "restored") } else { (RESOURCE_MOVE, "moved") };
    if app.is_system() {
        let text = format!("{} is part of the cluster, so its database cannot be {participle}", app.name);
        return Err(invalid("", text));
    }

    let names_memory = notes.target.memory_bytes.is_some();
    let order = check_order(api, caller, app, &mut notes, participle).await?;
    if names_memory {
        // Asks the hosts, so it must not hold the app's lock.
        order.check_fits(api).await?;
    }
    notes.quota_memory_bytes = caller.is_bound_by_teams().then(|| order.memory_bytes());

    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let attachment = notes.check_replaceable(change.sql(), &app).await?;
    resources::check_quota(&mut change, caller, Some(&app), order.memory_bytes()).await?;

    let new = NewOperation {
        kind,
        app_id: app.uuid()?.0,
        objects: vec![app.uuid()?.0, store::parse_uuid(&attachment.resource.id)?],
        description: format!("{} {}", notes.title(), label(&attachment)),
        author: audit::author(),
        steps: steps::of(&notes)
            .iter()
            .map(|(name, description)| ((*name).to_owned(), (*description).to_owned()))
            .collect(),
        data: serde_json::json!(notes),
    };
    let operation = flynn_operations::start(change.sql(), new).await.map_err(operations::request_error)?;
    audit::describe(format!("Start the operation {} ({})", operation.id, operation.description));
    change.commit().await?;

    api.wakeups.operations.wake();
    Ok(operation)
}

/// Both operations have the same options and need the same rights as a request for such a copy.
async fn check_order(api: &ApiState, caller: &Caller, app: &App, notes: &mut Notes, participle: &str) -> Result<Order> {
    let mut change = api.change().await?;
    let app = store::app::lock(change.sql(), &app.id).await?;
    let resource = notes.check_replaceable(change.sql(), &app).await?.resource;
    let provider = store::resource::get_provider(change.sql(), &resource.provider_id).await?;
    if notes.is_restore() {
        keep_kind_of_server(change.sql(), &resource, notes).await?;
    }

    let owners = [store::access::get(change.sql(), app.uuid()?).await?];
    let request = ResourceReq { apps: vec![app.id], config: Some(serde_json::json!(notes.options())) };
    match Order::of(change.sql(), caller, &provider, &request, &owners).await? {
        Some(order) if resources::is_in_our_server(&provider, &resource) => Ok(order),
        _ => Err(invalid(
            "",
            format!("this {} resource is not in a server of this cluster, so it cannot be {participle}", provider.name),
        )),
    }
}

/// The copy of a dedicated database must not crowd a shared server. This reads only records, because the instance may be lost.
async fn keep_kind_of_server(sql: &mut PgConnection, resource: &Resource, notes: &mut Notes) -> Result<()> {
    let instance = TenantId::parse(&resource.external_id).map(|id| id.instance);
    let Some(name) = instance.filter(|name| name.dedicated.is_some()) else { return Ok(()) };

    let present = ResourceOptions::of_instance(name, &flynn_instances::release_of(sql, &name.to_string()).await?);
    notes.target = MoveTarget { dedicated: true, memory_bytes: notes.target.memory_bytes.or(present.memory_bytes) };
    notes.is_cache = present.cache;
    Ok(())
}
