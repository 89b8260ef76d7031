//! The route of the site at which people log in. It leads to the controller, which recognises the site by its name.

use flynn_store as store;
use flynn_store::{Change, Result};
use flynn_types::controller::{App, EventType};
use flynn_types::discoverd::CONTROLLER_SERVICE;
use flynn_types::error::ApiError;
use flynn_types::router::Route;

use super::changes::insert;
use super::default::default_domain;
use super::lookup::event;
use super::own::{own_routes, route_at};
use crate::auth::Caller;
use crate::state::ApiState;

const REMEDY: &str = "flynn -a controller env set DASHBOARD_DOMAIN=NAME";

/// Returns the site's domain. The first call adds the route, at the first of the possible names that no app has.
pub async fn ensure(api: &ApiState, change: &mut Change) -> Result<String> {
    store::route::lock_all(change.sql()).await?;
    let own = own_routes(change.sql()).await?;
    let (app, routes) = own.ok_or_else(|| ApiError::conflict("the cluster has no system app controller yet"))?;
    let domains = api.config.dashboard_domains();
    if let Some(domain) = domains.iter().find(|domain| routes.iter().any(|route| route.domain == **domain)) {
        return Ok(domain.clone());
    }

    let taken = store::route::list(change.sql(), None).await?;
    let is_free =
        |domain: &String| !taken.iter().any(|route| route.domain.trim_end_matches('.').eq_ignore_ascii_case(domain));
    let domain = domains.into_iter().find(is_free);
    let domain = domain.ok_or_else(|| ApiError::conflict(format!("there is no free name for logging in: {REMEDY}")))?;

    // Clients have one pin for the API and for this site, so both present the same certificate.
    let api_route =
        routes.iter().find(|route| route.domain == format!("controller.{}", api.config.default_route_domain));
    let is_managed = routes.iter().any(|route| !route.managed_certificate_domain.is_empty())
        && store::acme::config(change.sql()).await?.object.enabled;
    let route = Route {
        domain: domain.clone(),
        service: CONTROLLER_SERVICE.to_owned(),
        managed_certificate_domain: if is_managed { domain.clone() } else { String::new() },
        certificate: api_route.and_then(|route| route.certificate.clone()),
        https_redirect: true,
        ..Route::default()
    };
    insert(api, change, None, &app, route, None).await?;
    Ok(domain)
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
