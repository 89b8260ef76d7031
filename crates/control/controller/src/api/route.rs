//! Routes and their certificates.

mod certificate;
pub(crate) mod dashboard;
pub(super) mod domain;
mod ownership;
mod policy;
mod rules;
mod status;
pub(super) mod undelete;

pub(super) use certificate::check as check_certificate;

use axum::Json;
use axum::extract::{Path, State};
use flynn_types::access::Action;
use flynn_types::controller::{App, EventType};
use flynn_types::router::{Route, RouteKind};

use super::managed_certificate;
use crate::api::endpoints::Endpoints;
use crate::api::platform_guard::PlatformGuard;
use crate::audit;
use crate::auth::{Authorized, Caller, Permission};
use crate::database::{Change, NewEvent};
use crate::error::{Error, Result};
use crate::input::RawBody;
use crate::state::ApiState;
use crate::store;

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
    let mut routes = store::route::list(&mut sql, Some(&parent_ref(&app))).await?;
    managed_certificate::present(&mut sql, &mut routes).await?;
    Ok(Json(routes))
}

/// Returns the `parent_ref` of an app's routes.
fn parent_ref(app: &App) -> String {
    format!("controller/apps/{}", app.id)
}

fn address(route: &Route) -> String {
    match route.kind {
        RouteKind::Http => format!("{}{}", route.domain, route.path),
        RouteKind::Tcp => format!("of the TCP port {}", route.port),
    }
}

fn kind(name: &str) -> Result<RouteKind> {
    [RouteKind::Http, RouteKind::Tcp].into_iter().find(|kind| store::route::name(*kind) == name).ok_or(Error::NotFound)
}

/// Finds a route of this app. Fails with 404 if the kind, the id or the app does not match.
async fn find(sql: &mut sqlx::PgConnection, app: &App, kind: &str, id: &str) -> Result<Route> {
    let route = store::route::get(sql, self::kind(kind)?, store::parse_uuid(id)?).await?;
    if route.parent_ref == parent_ref(app) { Ok(route) } else { Err(Error::NotFound) }
}

/// A route as clients see it: with the certificate that it presents.
async fn with_presented_certificate(sql: &mut sqlx::PgConnection, mut route: Route) -> Result<Route> {
    managed_certificate::present(sql, std::slice::from_mut(&mut route)).await?;
    Ok(route)
}

type Reference = Path<(String, String, String)>;

async fn read(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, kind, id)): Reference,
) -> Result<Json<Route>> {
    let mut sql = api.sql().await?;
    let route = find(&mut sql, &app, &kind, &id).await?;
    Ok(Json(with_presented_certificate(&mut sql, route).await?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    body: RawBody,
) -> Result<Json<Route>> {
    let route: Route = body.decode()?;
    let mut change = api.change().await?;
    let drains = body.fields.get("drain_backends").and_then(serde_json::Value::as_bool);
    let created = insert(&api, &mut change, Some(&caller), &app, route, drains).await?;
    change.commit().await?;
    Ok(Json(created))
}

/// Creates a route of an app. `drains` is the request's `drain_backends`, if it has one. A route without a
/// caller is the platform's choice.
async fn insert(
    api: &ApiState,
    change: &mut Change,
    caller: Option<&Caller>,
    app: &App,
    input: Route,
    drains: Option<bool>,
) -> Result<Route> {
    let mut route = Route { parent_ref: parent_ref(app), ..input };
    // Clients derive the default service from the app's present name.
    if route.service == format!("{}-web", app.name) {
        route.service = format!("{}-web", app.service_prefix());
    }
    let pair = certificate::pair(&route)?;
    store::route::lock_all(change.sql()).await?;
    let limit = api.config.max_routes_per_app;
    if store::route::count(change.sql(), &route.parent_ref).await? >= limit {
        let text = format!("an app may have {limit} routes; the controller's MAX_ROUTES_PER_APP sets that");
        return Err(crate::error::invalid("", text));
    }
    rules::check_names(&mut route, None)?;
    rules::normalize(&mut route)?;
    rules::check_service(&route, app)?;
    if let Some(caller) = caller {
        ownership::check(api, change.sql(), caller, app, &route, None).await?;
        audit::describe(format!("Create the route {}", address(&route)));
    }
    rules::resolve_drain_backends(change, &mut route, drains).await?;
    let managed = match &*route.managed_certificate_domain {
        "" => String::new(),
        domain => rules::managed_domain(domain)?,
    };
    let has_certificate = pair.is_some() || !managed.is_empty();
    rules::check_new(change, &api.config.ports, &mut route, has_certificate).await?;
    let id = store::route::insert(change.sql(), &route).await?;
    if !managed.is_empty() {
        managed_certificate::attach(change, id, &managed).await?;
    } else if let Some((cert, key)) = &pair {
        store::route::link(change.sql(), id, cert, key).await?;
    }
    let created = store::route::get(change.sql(), route.kind, id).await?;
    change.emit(event(EventType::Route, &created));
    let mut created = with_presented_certificate(change.sql(), created).await?;
    // Older clients look for what they sent.
    (created.tls_cert, created.tls_key) = (route.tls_cert, route.tls_key);
    Ok(created)
}

pub(super) fn event(kind: EventType, route: &Route) -> NewEvent {
    let app_id = route.parent_ref.strip_prefix("controller/apps/").unwrap_or_default();
    NewEvent::new(kind, &route.id, route).app_str(app_id)
}

/// Replaces a route. Absent fields are reset, except for certificates and `drain_backends`.
async fn update(
    State(api): State<ApiState>,
    caller: Caller,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, kind, id)): Reference,
    mut body: RawBody,
) -> Result<Json<Route>> {
    // The type in the path overrides the one in the body.
    body.set("type", store::route::name(self::kind(&kind)?));
    let input: Route = body.decode()?;
    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    let old = find(change.sql(), &app, &kind, &id).await?;
    // The Unicode form (`bücher.example`) names the same domain.
    if old.domain != input.domain && domain::canonical(&input.domain).as_ref() != Ok(&old.domain) {
        return Err(Error::NotFound);
    }
    if input.service != old.service {
        guard.check_route_removal(&api, change.sql(), &app, &old).await?;
    }
    // Sending back a route as it was read must not turn the managed certificate into the route's own.
    let automatic = managed_certificate::presented(change.sql(), &old).await?;
    let pair = certificate::pair(&input)?.filter(|(cert, _)| automatic.is_none_or(|automatic| automatic.cert != *cert));
    let id = store::parse_uuid(&old.id)?;
    let mut route = Route {
        service: input.service.clone(),
        port: if old.kind == RouteKind::Tcp && input.port == 0 { old.port } else { input.port },
        leader: input.leader,
        sticky: input.sticky,
        path: input.path.clone(),
        disable_keep_alives: input.disable_keep_alives,
        maintenance: input.maintenance,
        max_body_bytes: input.max_body_bytes,
        backend_protocol: input.backend_protocol.clone(),
        proxy_protocol: input.proxy_protocol.clone(),
        https_redirect: input.https_redirect,
        hsts: input.hsts,
        ..old.clone()
    };
    rules::check_names(&mut route, Some(&old))?;
    rules::normalize(&mut route)?;
    rules::check_service(&route, &app)?;
    let requested = Route { managed_certificate_domain: input.managed_certificate_domain.clone(), ..route.clone() };
    ownership::check(&api, change.sql(), &caller, &app, &requested, Some(&old)).await?;
    audit::describe(format!("Change the route {}", address(&route)));
    rules::inherit_drain_backends(change.sql(), &mut route, id).await?;
    let unlinks = body.fields.get("certificate").is_some_and(serde_json::Value::is_null);
    let has_own = pair.is_some() || (!unlinks && old.certificate.is_some());
    let has_certificate = has_own || !old.managed_certificate_domain.is_empty();
    rules::check_changed(&mut change, &api.config.ports, &old, &route, has_certificate).await?;
    store::route::update(change.sql(), id, &route).await?;
    match &pair {
        Some((cert, key)) => store::route::link(change.sql(), id, cert, key).await?,
        None if unlinks => store::route::unlink(change.sql(), id).await?,
        None => {}
    }
    if let Some(managed) = body.fields.get("managed_certificate_domain") {
        match managed.as_str().filter(|domain| !domain.is_empty()) {
            Some(domain) if domain == old.managed_certificate_domain => {}
            Some(domain) => {
                let domain = rules::managed_domain(domain)?;
                if domain != old.managed_certificate_domain {
                    managed_certificate::attach(&mut change, id, &domain).await?;
                }
            }
            None => store::route::set_managed_domain(change.sql(), id, None).await?,
        }
    }
    let changed = store::route::get(change.sql(), old.kind, id).await?;
    change.emit(event(EventType::Route, &changed));
    let changed = with_presented_certificate(change.sql(), changed).await?;
    change.commit().await?;
    Ok(Json(changed))
}

async fn delete(
    State(api): State<ApiState>,
    guard: PlatformGuard,
    Authorized(app): Authorized,
    Path((_, kind, id)): Reference,
) -> Result<()> {
    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    let route = find(change.sql(), &app, &kind, &id).await?;
    guard.check_route_removal(&api, change.sql(), &app, &route).await?;
    if store::route::has_dependents(change.sql(), &route).await? {
        return Err(crate::error::invalid("", "Route has dependent routes"));
    }
    audit::describe(format!("Delete the route {}", address(&route)));
    store::route::delete(change.sql(), route.kind, store::parse_uuid(&route.id)?).await?;
    change.emit(event(EventType::RouteDeletion, &route));
    change.commit().await
}

/// Where a new app is reached, if the cluster has a domain for apps.
pub(super) fn default_domain(api: &ApiState, app: &App) -> Option<String> {
    let domain = &api.config.default_route_domain;
    (!app.is_system() && !domain.is_empty()).then(|| format!("{}.{domain}", app.name))
}

/// Creates the default route of a new app.
pub(super) async fn create_default(api: &ApiState, app: &App) -> Result<()> {
    let mut change = api.change().await?;
    add_default(api, &mut change, app, None).await?;
    change.commit().await
}

/// Adds the route for an app's name. After a rename, it has the settings and the policy of the route for `former_domain`.
pub(super) async fn add_default(
    api: &ApiState,
    change: &mut Change,
    app: &App,
    former_domain: Option<String>,
) -> Result<()> {
    let Some(domain) = default_domain(api, app) else { return Ok(()) };
    let routes = store::route::list(change.sql(), Some(&parent_ref(app))).await?;
    if routes.iter().any(|route| route.domain == domain) {
        return Ok(());
    }

    // Paths come along, because one of them may need a password.
    let mut templates: Vec<_> =
        routes.into_iter().filter(|route| Some(&route.domain) == former_domain.as_ref()).collect();
    templates.sort_by_key(|route| route.path.len());
    if templates.is_empty() {
        templates.push(Route { service: format!("{}-web", app.name), ..Route::default() });
    }
    let policies = store::route_policy::list(change.sql(), Some(&parent_ref(app)), None).await?;
    let is_automatic = api.config.auto_tls && store::acme::config(change.sql()).await?.object.enabled;
    for template in templates {
        let policy = policies.get(&template.id).cloned().unwrap_or_default();
        let is_managed = is_automatic || !template.managed_certificate_domain.is_empty();
        let managed_certificate_domain = if is_managed { domain.clone() } else { String::new() };
        let route = Route { domain: domain.clone(), managed_certificate_domain, ..template.without_key() };
        let created = insert(api, change, None, app, route, former_domain.is_none().then_some(true)).await?;
        store::route_policy::set(change.sql(), store::parse_uuid(&created.id)?, &policy).await?;
    }
    Ok(())
}
