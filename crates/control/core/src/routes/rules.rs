//! Rules of routes. The caller holds the lock of all routes.

use flynn_catalogue::Catalogue;
use flynn_store as store;
use flynn_store::{Change, Error, Result, invalid};
use flynn_types::controller::App;
use flynn_types::discoverd::validate_service_name;
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::network::TCP_ROUTE_PORTS;
use flynn_types::router::{Route, RouteKind};
use serde_json::json;
use uuid::Uuid;

use crate::config::{Ports, vars};
use crate::domain;

/// Ports that hosts and routers always listen on.
const RESERVED: [u16; 8] = [22, 53, 80, 443, 1111, 1113, 5000, 5002];

/// The message is fixed for existing clients; the reason goes into the detail.
fn invalid_route(route: &Route, reason: &str) -> Error {
    let detail = json!({ "route": route.clone().without_key(), "reason": reason });
    ApiError::validation("", "Invalid route").with_detail(detail).into()
}

fn conflict(route: &Route, message: &str) -> Error {
    ApiError::new(ErrorCode::Conflict, message).with_detail(json!(route.clone().without_key())).into()
}

/// Fails if the service or domain name is invalid. Names that are unchanged from `old` are not checked.
pub(super) fn check_names(route: &mut Route, old: Option<&Route>) -> Result<()> {
    let is_new = |name: fn(&Route) -> &String| old.is_none_or(|old| name(old) != name(route));
    if is_new(|route| &route.service) && !route.service.is_empty() && validate_service_name(&route.service).is_err() {
        let text = format!("must be a name of lower case letters, digits and dashes, not {:?}", route.service);
        return Err(invalid("service", text));
    }
    if route.kind == RouteKind::Http && !route.domain.is_empty() && is_new(|route| &route.domain) {
        route.domain = domain::canonical(&route.domain).map_err(|reason| invalid("domain", reason))?;
    }
    Ok(())
}

/// Returns the canonical domain of a managed certificate.
pub(super) fn managed_domain(domain: &str) -> Result<String> {
    domain::canonical(domain).map_err(|reason| invalid("managed_certificate_domain", reason))
}

/// Adds the trailing slash to the path, and checks the rules that involve no other route.
pub(super) fn normalize(route: &mut Route) -> Result<()> {
    if route.service.is_empty() {
        return Err(invalid("service", "must not be empty"));
    }
    if route.service.len() > 255 || route.domain.len() > 255 {
        return Err(invalid_route(route, "service and domain have at most 255 characters"));
    }
    // Routers skip a route with a protocol that they do not know, so a typo would take the site down.
    if !["", "http1", "h2c"].contains(&route.backend_protocol.as_str()) {
        return Err(invalid("backend_protocol", "must be http1 or h2c"));
    }
    if !route.is_udp() && !["", "v1", "v2"].contains(&route.proxy_protocol.as_str()) {
        return Err(invalid("proxy_protocol", "must be v1 or v2"));
    }
    if route.kind == RouteKind::Tcp {
        (route.sticky, route.disable_keep_alives) = (false, false);
        return Ok(());
    }
    if route.domain.is_empty() {
        return Err(invalid("domain", "must not be empty"));
    }
    if !route.path.ends_with('/') {
        route.path.push('/');
    }
    if route.path.starts_with('/') { Ok(()) } else { Err(invalid_route(route, "the path must begin with a slash")) }
}

/// Go Flynn's client drops the fields that it does not know. Its update must not turn a UDP route into a public TCP port.
pub(super) fn keep_udp(route: &mut Route, old: &Route) -> Result<()> {
    if !old.is_udp() || route.is_udp() {
        return Ok(());
    }
    if !route.proxy_protocol.is_empty() {
        return Err(invalid("", "a UDP route cannot send a PROXY header"));
    }
    Route::UDP.clone_into(&mut route.proxy_protocol);
    Ok(())
}

/// Only system apps may route to platform services: hosts and databases trust any client that reaches them.
pub(super) fn check_service(route: &Route, app: &App) -> Result<()> {
    if Catalogue::own().reserves_service(&route.service) && !app.is_system() {
        return Err(invalid("service", format!("{} is the platform's own, and {} is not", route.service, app.name)));
    }
    Ok(())
}

/// All routes of a service have the same `drain_backends`. A new route that omits it inherits it.
pub(super) async fn resolve_drain_backends(
    change: &mut Change,
    route: &mut Route,
    requested: Option<bool>,
) -> Result<()> {
    let others = store::route::drains(change.sql(), &route.service, None).await?;
    match (requested, others) {
        (Some(requested), Some(others)) if requested != others => {
            Err(invalid_route(route, "drain_backends differs from that of the service's other routes"))
        }
        (requested, others) => {
            route.drain_backends = requested.or(others).unwrap_or(false);
            Ok(())
        }
    }
}

/// An updated route inherits `drain_backends` from the other routes of its service.
pub(super) async fn inherit_drain_backends(sql: &mut sqlx::PgConnection, route: &mut Route, id: Uuid) -> Result<()> {
    if let Some(others) = store::route::drains(sql, &route.service, Some(id)).await? {
        route.drain_backends = others;
    }
    Ok(())
}

/// Checks a new route against the existing ones. Allocates a port if a TCP route has none.
pub(super) async fn check_new(
    change: &mut Change,
    ports: &Ports,
    route: &mut Route,
    has_certificate: bool,
) -> Result<()> {
    if route.kind == RouteKind::Tcp && route.port == 0 {
        let free = store::route::free_tcp_port(change.sql(), TCP_ROUTE_PORTS).await?;
        route.port = free.ok_or_else(|| conflict(route, "No TCP ports available"))?;
    }
    check(change, ports, route, None, has_certificate).await
}

/// Checks an updated route against the other routes.
pub(super) async fn check_changed(
    change: &mut Change,
    ports: &Ports,
    old: &Route,
    route: &Route,
    has_certificate: bool,
) -> Result<()> {
    let moves = (old.path.as_str(), old.port) != (route.path.as_str(), route.port);
    if moves && store::route::has_dependents(change.sql(), old).await? {
        return Err(invalid("", "Route has dependent routes"));
    }
    check(change, ports, route, Some(store::parse_uuid(&old.id)?), has_certificate).await
}

async fn check(
    change: &mut Change,
    ports: &Ports,
    route: &Route,
    id: Option<Uuid>,
    has_certificate: bool,
) -> Result<()> {
    let ports = with_router_ports(change.sql(), ports.clone()).await?;
    if route.kind == RouteKind::Tcp {
        let taken_by_router = ports.http.contains(&route.port) || ports.https.contains(&route.port);
        if RESERVED.contains(&route.port) || taken_by_router {
            let reason =
                if route.is_udp() { "Port reserved for the platform" } else { "Port reserved for HTTP/HTTPS traffic" };
            return Err(conflict(route, reason));
        }
        let is_taken = store::route::is_port_taken(change.sql(), route, id).await?;
        return if is_taken { Err(conflict(route, "Duplicate route")) } else { Ok(()) };
    }
    if route.port != 0 {
        let (allowed, message) = if has_certificate {
            (&ports.https, "Port not reserved for HTTPS traffic")
        } else {
            (&ports.http, "Port not reserved for HTTP traffic")
        };
        if !allowed.contains(&route.port) {
            return Err(invalid("", message));
        }
    }
    let sql = change.sql();
    if route.path != "/" && !store::route::has_http(sql, &route.domain, route.port, "/", id).await? {
        return Err(invalid_route(route, "a path needs a route for / of the same domain"));
    }
    let is_taken = store::route::has_http(sql, &route.domain, route.port, &route.path, id).await?;
    if is_taken { Err(conflict(route, "Duplicate route")) } else { Ok(()) }
}

/// Adds the ports from the router's own environment, so that an operator sets them only there.
async fn with_router_ports(sql: &mut sqlx::PgConnection, mut ports: Ports) -> Result<Ports> {
    let env = store::release::system_env(sql, "router").await?;
    for (name, list) in
        [(vars::ADDITIONAL_HTTP_PORTS, &mut ports.http), (vars::ADDITIONAL_HTTPS_PORTS, &mut ports.https)]
    {
        if let Some(text) = env.get(name) {
            list.extend(text.split(',').filter_map(|port| port.trim().parse::<u16>().ok()));
        }
    }
    Ok(ports)
}
