//! Finds the routes of an app, and describes them.

use flynn_store as store;
use flynn_store::{Error, NewEvent, Result};
use flynn_types::controller::{App, EventType};
use flynn_types::router::{Route, RouteKind};

use crate::managed_certificates;

/// Returns the `parent_ref` of an app's routes.
pub fn parent_ref(app: &App) -> String {
    format!("controller/apps/{}", app.id)
}

pub fn address(route: &Route) -> String {
    match route.kind {
        RouteKind::Http => format!("{}{}", route.domain, route.path),
        RouteKind::Tcp if route.is_udp() => format!("of the UDP port {}", route.port),
        RouteKind::Tcp => format!("of the TCP port {}", route.port),
    }
}

pub fn parse_kind(name: &str) -> Result<RouteKind> {
    [RouteKind::Http, RouteKind::Tcp].into_iter().find(|kind| store::route::name(*kind) == name).ok_or(Error::NotFound)
}

/// Finds a route of this app. Fails with 404 if the kind, the id or the app does not match.
pub async fn find(sql: &mut sqlx::PgConnection, app: &App, kind: &str, id: &str) -> Result<Route> {
    let route = store::route::get(sql, parse_kind(kind)?, store::parse_uuid(id)?).await?;
    if route.parent_ref == parent_ref(app) { Ok(route) } else { Err(Error::NotFound) }
}

/// A route as clients see it: with the certificate that it presents.
pub async fn with_presented_certificate(sql: &mut sqlx::PgConnection, mut route: Route) -> Result<Route> {
    managed_certificates::present(sql, std::slice::from_mut(&mut route)).await?;
    Ok(route)
}

pub fn event(kind: EventType, route: &Route) -> NewEvent {
    let app_id = route.parent_ref.strip_prefix("controller/apps/").unwrap_or_default();
    NewEvent::new(kind, &route.id, route).app_str(app_id)
}
