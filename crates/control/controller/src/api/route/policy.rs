//! The policies of HTTP routes: redirects, passwords, allowed addresses, compression and request logs.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_core::ApiState;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::routes::{self, parent_ref};
use flynn_endpoints::{Endpoints, Input, RawBody, RouteWithPolicy};
use flynn_store as store;
use flynn_store::Result;
use flynn_store::route_policy::Policies;
use flynn_types::access::Action;
use flynn_types::router::{Route, RoutePolicy};
use flynn_types::scaling::ServedPolicy;
use serde_json::Value;

use super::requested::insert;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/route-policies", Permission::Cluster, "Policies of all routes, or of one, by route id", list_all)
        .parameter::<String>("route", "The id of one route")
        .get(
            "/apps/{app}/route-policies",
            Permission::App(Action::Read),
            "Policies of an app's routes, by route id",
            list,
        )
        .post(
            "/apps/{app}/route-policies",
            Permission::App(Action::Deploy),
            "Create a route together with its policy",
            create,
        )
        .request::<RouteWithPolicy>()
        .put(
            "/apps/{app}/route-policies/{id}",
            Permission::App(Action::Deploy),
            "Replace the policy of a route",
            replace,
        )
        .request::<RoutePolicy>()
}

async fn list_all(
    State(api): State<ApiState>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Result<Json<BTreeMap<String, ServedPolicy>>> {
    let route = parameters.get("route").filter(|id| !id.is_empty()).map(|id| store::parse_uuid(id)).transpose()?;
    Ok(Json(store::route_policy::served(&mut *api.sql().await?, route).await?))
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Policies>> {
    let mut sql = api.sql().await?;
    Ok(Json(store::route_policy::list(&mut sql, Some(&parent_ref(&app)), None).await?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    body: RawBody,
) -> Result<Json<Route>> {
    let RouteWithPolicy { route, policy } = body.decode()?;
    let fields = body.fields.get("route").and_then(Value::as_object);

    let mut change = api.change().await?;
    let created = insert(&api, &mut change, &caller, &app, route, fields).await?;
    routes::set_policy(&mut change, &app, &created, policy).await?;
    change.commit().await?;
    Ok(Json(created))
}

async fn replace(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
    Input(policy): Input<RoutePolicy>,
) -> Result<()> {
    routes::replace_policy(&api, &app, &id, policy).await
}
