//! Domains, services and certificates belong to the team of the apps that have them. The caller holds the lock of all routes.

use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{HasUuid as _, Result, forbidden};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use flynn_types::router::{Route, RouteKind};
use sqlx::PgConnection;

use super::{own, rules};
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
    // Browsers send the cookies of a login to every port and path of its name.
    if moves && !app.is_system() && own::is_served_at(api, sql, &route.domain).await? {
        return Err(forbidden(&format!("{} is the address at which people log in", route.domain)));
    }
    if caller.is_admin() {
        return Ok(());
    }

    let own = store::access::get(sql, app.uuid()?).await?;
    if moves {
        // An import skips a route that exists, which it recognises by this error.
        if store::route::has_http(sql, &route.domain, route.port, &route.path, None).await? {
            return Err(ApiError::conflict("Duplicate route").into());
        }
        let owners = store::access::of_domain(sql, &route.domain).await?;
        check_owners(sql, caller, &own, &owners, &format!("the domain {}", route.domain)).await?;
    }
    if old.is_none_or(|old| old.service != route.service) {
        let owners = store::access::of_service(sql, &route.service).await?;
        if owners.iter().all(|owner| owner.id != own.id) {
            check_owners(sql, caller, &own, &owners, &format!("the service {}", route.service)).await?;
        }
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
        if owner.team != own.team || !caller.may(Action::Read, owner) {
            let other = if owner.app.is_system() { "the platform" } else { "another app" };
            return Err(forbidden(&format!("{object} belongs to {other}; only a cluster administrator can share it")));
        }
        caller.require_on(sql, Action::Deploy, owner).await?;
    }
    Ok(())
}
