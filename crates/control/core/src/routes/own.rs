//! Finds the routes that lead to the controller itself: those of the API and of the dashboard.

use flynn_store as store;
use flynn_store::{Error, Result};
use flynn_types::controller::App;
use flynn_types::discoverd::CONTROLLER_SERVICE;
use flynn_types::router::Route;
use sqlx::PgConnection;

use super::lookup::parent_ref;
use crate::state::ApiState;

/// Returns the controller's own app with its routes.
pub(super) async fn own_routes(sql: &mut PgConnection) -> Result<Option<(App, Vec<Route>)>> {
    let app = match store::app::get(sql, "controller").await {
        Err(Error::NotFound) => return Ok(None),
        app => app?,
    };
    let routes = store::route::list(sql, Some(&parent_ref(&app))).await?;
    Ok(app.is_system().then_some((app, routes)))
}

pub(super) async fn route_at(api: &ApiState, sql: &mut PgConnection, domain: &str) -> Result<Option<Route>> {
    let domain = domain.trim_end_matches('.').to_ascii_lowercase();
    if !api.config.dashboard_hosts().contains(&domain) {
        return Ok(None);
    }
    Ok(own_routes(sql).await?.and_then(|(_, routes)| routes.into_iter().find(|route| route.domain == domain)))
}

pub(super) async fn is_served_at(api: &ApiState, sql: &mut PgConnection, domain: &str) -> Result<bool> {
    Ok(route_at(api, sql, domain).await?.is_some())
}

/// Returns the API's route at the cluster's present domain.
pub async fn api_route(api: &ApiState, sql: &mut PgConnection) -> Result<Option<Route>> {
    let domain = format!("controller.{}", api.config.default_route_domain);
    Ok(own_routes(sql).await?.and_then(|(_, routes)| routes.into_iter().find(|route| route.domain == domain)))
}

/// Whether the API answers at this name. It keeps the name of each domain that the cluster has had.
pub async fn is_api_domain(sql: &mut PgConnection, domain: &str) -> Result<bool> {
    let routes = own_routes(sql).await?.map(|(_, routes)| routes).unwrap_or_default();
    Ok(routes.iter().any(|route| route.domain == domain && route.service == CONTROLLER_SERVICE))
}

/// Returns the pin by which clients trust a cluster that has issued its own certificate.
pub async fn cluster_pin(api: &ApiState, sql: &mut PgConnection) -> Result<Option<String>> {
    let is_self_issued = |route: &Route| route.managed_certificate_domain.is_empty() && !api.config.ca_cert.is_empty();
    let route = api_route(api, sql).await?.filter(is_self_issued);
    Ok(route.and_then(|route| flynn_certificate::pin(route.key_pair()?.0).ok()))
}
