//! Domains, services and certificates belong to the team of the apps that have them. The caller holds the lock of all routes.

use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::team_domain::Reservation;
use flynn_store::{HasUuid as _, Result, forbidden};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use flynn_types::network::TCP_ROUTE_PORTS;
use flynn_types::router::{Route, RouteKind};
use sqlx::PgConnection;

use super::{own, reserved, rules};
use crate::audit;
use crate::auth::Caller;
use crate::state::ApiState;

/// Fails if the route claims something of others. Only what differs from `old` is checked, so existing routes keep working.
pub(super) async fn check(
    api: &ApiState,
    sql: &mut PgConnection,
    caller: &Caller,
    app: &App,
    route: &Route,
    old: Option<&Route>,
) -> Result<()> {
    let moves =
        route.kind == RouteKind::Http && old.is_none_or(|old| (&old.path, old.port) != (&route.path, route.port));
    // Browsers send the cookies of a login to every port and path of its name or address.
    if moves && !app.is_system() && own::is_served_at(api, sql, &route.domain).await? {
        return Err(forbidden(&format!("{} is the address at which people log in", route.domain)));
    }
    let takes_port = route.kind == RouteKind::Tcp && route.port != 0 && old.is_none_or(|old| old.port != route.port);
    if takes_port && !TCP_ROUTE_PORTS.contains(&route.port) && !caller.is_admin() {
        return Err(forbidden(&format!(
            "TCP routes have the ports {} to {}; only a cluster administrator can give a route another port",
            TCP_ROUTE_PORTS.start(),
            TCP_ROUTE_PORTS.end()
        )));
    }

    let own = store::access::get(sql, app.uuid()?).await?;
    if moves && !caller.is_admin() {
        // An import skips a route that exists, which it recognises by this error.
        if store::route::has_http(sql, &route.domain, route.port, &route.path, None).await? {
            return Err(ApiError::conflict("Duplicate route").into());
        }
    }
    if moves
        && !app.is_system()
        && let Some(Reservation { domain, team }) = reserved::of_other_team(api, sql, route, &own.team).await?
    {
        // An administrator lacks no right, but has to change the reservation first. So does a restore.
        let text = format!("{domain} is reserved for the team {team}, with all names below it");
        return Err(if caller.is_admin() { ApiError::conflict(text).into() } else { forbidden(&text) });
    }
    // An administrator may share everything, so the owners only get entries of the audit log. Finding them reads all routes,
    // which is too slow for each of the thousands of domains that a restore adds.
    if moves && (!caller.is_admin() || route.path != "/") {
        let owners = store::access::of_domain(sql, &route.domain).await?;
        check_owners(sql, caller, &own, &owners, &format!("the domain {}", route.domain)).await?;
    }
    if moves && route.path != "/" {
        let owners = store::access::of_path(sql, &route.domain, &route.path).await?;
        check_owners(sql, caller, &own, &owners, &format!("the path {}", route.path)).await?;
    }
    let is_own_service = caller.is_admin() && route.service.starts_with(&format!("{}-", app.service_prefix()));
    if !is_own_service && old.is_none_or(|old| old.service != route.service) {
        let owners = store::access::of_service(sql, &route.service).await?;
        if owners.iter().all(|owner| owner.id != own.id) {
            check_owners(sql, caller, &own, &owners, &format!("the service {}", route.service)).await?;
        }
    }
    if caller.is_admin() {
        return Ok(());
    }

    let managed = &route.managed_certificate_domain;
    let is_new = !managed.is_empty() && old.is_none_or(|old| old.managed_certificate_domain != *managed);
    if is_new && !rules::managed_domain(managed)?.eq_ignore_ascii_case(&route.domain) {
        return Err(forbidden("only cluster administrators may give a route the certificate of another domain"));
    }
    Ok(())
}

async fn check_owners(
    sql: &mut PgConnection,
    caller: &Caller,
    own: &OwnedApp,
    owners: &[OwnedApp],
    object: &str,
) -> Result<()> {
    for owner in owners.iter().filter(|owner| owner.id != own.id) {
        if caller.is_admin() {
            audit::touches_app(owner);
            continue;
        }
        if owner.team != own.team || !caller.may(Action::Read, owner) {
            let other = if owner.app.is_system() { "the platform" } else { "another app" };
            return Err(forbidden(&format!("{object} belongs to {other}; only a cluster administrator can share it")));
        }
        caller.require_on(sql, Action::Deploy, owner).await?;
    }
    Ok(())
}
