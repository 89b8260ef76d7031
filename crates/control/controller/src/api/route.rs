//! Routes and their certificates.

mod policy;
mod requested;
pub(super) mod status;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::platform_guard::PlatformGuard;
use flynn_core::routes::{self, RouteUpdate};
use flynn_core::{ApiState, managed_certificates};
use flynn_endpoints::{Endpoints, RawBody};
use flynn_store as store;
use flynn_store::Result;
use flynn_types::access::Action;
use flynn_types::router::Route;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .merge(status::endpoints())
        .get("/routes", Permission::AnyCaller, "All routes, newest first", list_all)
        .get("/apps/{app}/routes", Permission::App(Action::Read), "Routes of an app, newest first", list)
        .post("/apps/{app}/routes", Permission::App(Action::Deploy), "Create a route", create)
        .request::<Route>()
        .get("/apps/{app}/routes/{kind}/{id}", Permission::App(Action::Read), "A route", read)
        .put("/apps/{app}/routes/{kind}/{id}", Permission::App(Action::Deploy), "Replace a route", update)
        .forcible()
        .request::<Route>()
        .delete("/apps/{app}/routes/{kind}/{id}", Permission::App(Action::Deploy), "Delete a route", delete)
        .forcible()
        .merge(policy::endpoints())
}

async fn list_all(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<Route>>> {
    let sql = &mut *api.sql().await?;
    let routes = store::route::list(sql, None).await?;
    Ok(Json(caller.filter(sql, routes, |route| route.parent_ref.rsplit('/').take(1).collect()).await?))
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<Route>>> {
    let mut sql = api.sql().await?;
    let mut routes = store::route::list(&mut sql, Some(&routes::parent_ref(&app))).await?;
    managed_certificates::present(&mut sql, &mut routes).await?;
    Ok(Json(routes))
}

type Reference = Path<(String, String, String)>;

async fn read(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, kind, id)): Reference,
) -> Result<Json<Route>> {
    let mut sql = api.sql().await?;
    let route = routes::find(&mut sql, &app, &kind, &id).await?;
    Ok(Json(routes::with_presented_certificate(&mut sql, route).await?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    body: RawBody,
) -> Result<Json<Route>> {
    let route: Route = body.decode()?;

    let mut change = api.change().await?;
    let created = requested::insert(&api, &mut change, &caller, &app, route, Some(&body.fields)).await?;
    change.commit().await?;
    Ok(Json(created))
}

async fn update(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, kind, id)): Reference,
    mut body: RawBody,
) -> Result<Json<Route>> {
    // The type in the path overrides the one in the body.
    body.set("type", store::route::name(routes::parse_kind(&kind)?));
    let changes = RouteUpdate {
        route: body.decode()?,
        removes_certificate: body.fields.get("certificate").is_some_and(serde_json::Value::is_null),
        sets_managed_domain: body.fields.contains_key("managed_certificate_domain"),
    };
    routes::update(&api, &caller, guard, &app, &kind, &id, changes).await.map(Json)
}

async fn delete(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, kind, id)): Reference,
) -> Result<()> {
    routes::delete(&api, guard, &app, &kind, &id).await
}
