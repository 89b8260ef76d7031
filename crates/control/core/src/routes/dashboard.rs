//! The routes of the site at which people log in. They lead to the controller, which recognises the site by its name or address.

use flynn_store as store;
use flynn_store::{Change, Error, Result};
use flynn_types::controller::{App, EventType};
use flynn_types::discoverd::CONTROLLER_SERVICE;
use flynn_types::error::ApiError;
use flynn_types::router::Route;
use sqlx::PgConnection;

use super::changes::insert;
use super::default::default_domain;
use super::lookup::event;
use super::own::{api_route, own_routes, route_at};
use crate::auth::Caller;
use crate::state::ApiState;

const REMEDY: &str = "flynn -a controller env set DASHBOARD_DOMAIN=NAME";

/// Returns the host for links to the site. The first call adds the routes, at the first of the possible names that no app has.
pub async fn ensure(api: &ApiState, change: &mut Change) -> Result<String> {
    store::route::lock_all(change.sql()).await?;
    let own = own_routes(change.sql()).await?;
    let (app, routes) = own.ok_or_else(|| ApiError::conflict("the cluster has no system app controller yet"))?;
    let is_ours = |host: &String| routes.iter().any(|route| route.domain == *host);

    // Clients have one pin for the API and for this site, so both present the same certificate.
    let template = Route {
        service: CONTROLLER_SERVICE.to_owned(),
        certificate: api_route(api, change.sql()).await?.and_then(|route| route.certificate),
        https_redirect: true,
        ..Route::default()
    };

    let domains = api.config.dashboard_domains();
    if !domains.iter().any(is_ours) {
        let domain = first_free(change, domains).await?;
        let domain =
            domain.ok_or_else(|| ApiError::conflict(format!("there is no free name for logging in: {REMEDY}")))?;
        let is_managed = routes.iter().any(|route| !route.managed_certificate_domain.is_empty())
            && store::acme::config(change.sql()).await?.object.enabled;
        let managed_certificate_domain = if is_managed { domain.clone() } else { String::new() };
        insert(api, change, None, &app, Route { domain, managed_certificate_domain, ..template.clone() }, None).await?;
    }

    let address = api.config.dashboard_address.map(|address| address.to_string()).filter(|address| !is_ours(address));
    if let Some(domain) = first_free(change, Vec::from_iter(address)).await? {
        insert(api, change, None, &app, Route { domain, ..template }, None).await?;
    }
    preferred(api, change.sql()).await?.ok_or(Error::NotFound)
}

async fn first_free(change: &mut Change, hosts: Vec<String>) -> Result<Option<String>> {
    if hosts.is_empty() {
        return Ok(None);
    }

    let taken = store::route::list(change.sql(), None).await?;
    let is_free =
        |host: &String| !taken.iter().any(|route| route.domain.trim_end_matches('.').eq_ignore_ascii_case(host));
    Ok(hosts.into_iter().find(is_free))
}

/// Returns the host for links to the site, if it has a route. That is the bare address until the cluster has a domain of its own, or
/// certificates that browsers trust.
pub async fn preferred(api: &ApiState, sql: &mut PgConnection) -> Result<Option<String>> {
    let routes = own_routes(sql).await?.map(|(_, routes)| routes).unwrap_or_default();
    let has_trusted = routes.iter().any(|route| !route.managed_certificate_domain.is_empty());

    let mut hosts = api.config.dashboard_hosts();
    if api.config.is_trial() && api.config.dashboard_domain.is_empty() && !has_trusted {
        hosts.rotate_right(1);
    }
    Ok(hosts.into_iter().find(|host| routes.iter().any(|route| route.domain == *host)))
}

/// Frees the site's name for a new app, such as one from a backup, as long as nobody logs in there.
pub(crate) async fn give_way(api: &ApiState, change: &mut Change, caller: &Caller, app: &App) -> Result<()> {
    let Some(domain) = default_domain(api, app) else { return Ok(()) };
    let Some(route) = route_at(api, change.sql(), &domain).await? else { return Ok(()) };
    if !caller.is_admin() || !store::user::emails(change.sql()).await?.is_empty() {
        return Err(ApiError::conflict(format!("people log in at {domain}: choose another name for the app")).into());
    }

    store::route::lock_all(change.sql()).await?;
    store::route::delete(change.sql(), route.kind, store::parse_uuid(&route.id)?).await?;
    change.emit(event(EventType::RouteDeletion, &route));
    // Their links would now lead to the app.
    for invitation in store::invitation::list(change.sql(), None).await? {
        store::invitation::delete(change.sql(), &invitation.id).await?;
    }
    Ok(())
}
