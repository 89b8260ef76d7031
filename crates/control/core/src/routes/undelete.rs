//! Takes the routes of a deleted app away, and puts back those that no other app has taken since.

use std::collections::BTreeMap;

use flynn_store as store;
use flynn_store::{Change, Error, HasUuid as _, Result, invalid};
use flynn_types::controller::{App, EventType};
use flynn_types::error::ApiError;
use flynn_types::router::{Route, RouteKind, RoutePolicy};
use serde::{Deserialize, Serialize};

use super::changes::insert;
use super::lookup::{address, event, parent_ref};
use super::{own, reserved};
use crate::state::ApiState;

#[derive(Serialize, Deserialize)]
pub(crate) struct RemovedRoute {
    pub(crate) route: Route,
    pub(crate) policy: RoutePolicy,
    /// The ids of the apps that shared its domain, by a path or a wildcard.
    neighbours: Vec<String>,
    /// A cluster administrator had let the route use the domain or the service of another team.
    #[serde(default)]
    crossed_teams: bool,
}

/// Returns the other apps that serve a route's domain.
async fn neighbours(change: &mut Change, app: &App, route: &Route) -> Result<Vec<String>> {
    let mut owners = store::access::of_domain(change.sql(), &route.domain).await?;
    owners.extend(store::access::of_path(change.sql(), &route.domain, &route.path).await?);
    Ok(owners
        .into_iter()
        .map(|owner| owner.app.id)
        .filter(|id| route.kind == RouteKind::Http && *id != app.id)
        .collect())
}

/// Whether the route uses a domain or a service of another team than the app's.
async fn crosses_teams(api: &ApiState, change: &mut Change, app: &App, route: &Route) -> Result<bool> {
    let sql = change.sql();
    let own = store::access::get(sql, app.uuid()?).await?;

    let mut owners = store::access::of_service(sql, &route.service).await?;
    if owners.iter().any(|owner| owner.id == own.id) {
        owners.clear();
    }
    if route.kind == RouteKind::Http {
        owners.extend(store::access::of_domain(sql, &route.domain).await?);
        owners.extend(store::access::of_path(sql, &route.domain, &route.path).await?);
    }

    let is_reserved = reserved::of_other_team(api, sql, route, &own.team).await?.is_some();
    Ok(is_reserved || owners.iter().any(|owner| owner.team != own.team))
}

/// Returns each app's routes in the order in which they can be created again.
pub(crate) async fn remove_all(api: &ApiState, change: &mut Change, apps: &[App]) -> Result<Vec<Vec<RemovedRoute>>> {
    store::route::lock_all(change.sql()).await?;
    let mut policies = BTreeMap::new();
    let mut routes = Vec::new();
    for (position, app) in apps.iter().enumerate() {
        let parent = parent_ref(app);
        policies.extend(store::route_policy::list(change.sql(), Some(&parent), None).await?);
        routes.extend(store::route::list(change.sql(), Some(&parent)).await?.into_iter().map(|it| (position, it)));
    }

    // A route goes before those that it takes requests from, which are then its neighbours: a path before its domain, and a
    // domain before its wildcard.
    routes.sort_by_key(|(_, route)| (route.path.len(), !route.domain.starts_with('*')));
    let mut removed: Vec<_> = apps.iter().map(|_| Vec::new()).collect();
    for (position, route) in routes.into_iter().rev() {
        if store::route::has_dependents(change.sql(), &route).await? {
            return Err(invalid("", format!("Route has dependent routes: another app has a path of {}", route.domain)));
        }
        store::route::delete(change.sql(), route.kind, store::parse_uuid(&route.id)?).await?;
        change.emit(event(EventType::RouteDeletion, &route));

        let policy = policies.remove(&route.id).unwrap_or_default();
        let crossed_teams = crosses_teams(api, change, &apps[position], &route).await?;
        let neighbours = neighbours(change, &apps[position], &route).await?;
        removed[position].push(RemovedRoute { route, policy, neighbours, crossed_teams });
    }

    removed.iter_mut().for_each(|routes| routes.reverse());
    Ok(removed)
}

/// Returns a warning if the route does not come back.
pub(crate) async fn put_back(
    api: &ApiState,
    change: &mut Change,
    app: &App,
    removed: RemovedRoute,
) -> Result<Option<String>> {
    let name = address(&removed.route);
    let was_protected = removed.policy.is_private();
    let advice =
        if was_protected { ". If you add it again, also set its password or its allowed networks" } else { "" };

    sqlx::raw_sql("SAVEPOINT route").execute(change.sql()).await?;
    match create(api, change, app, removed).await {
        Err(Error::Api(err)) => {
            sqlx::raw_sql("ROLLBACK TO route").execute(change.sql()).await?;
            Ok(Some(format!("the route {name} did not come back: {}{advice}", err.message)))
        }
        created => created.map(|()| None),
    }
}

async fn create(api: &ApiState, change: &mut Change, app: &App, removed: RemovedRoute) -> Result<()> {
    let is_taken = neighbours(change, app, &removed.route).await?.iter().any(|id| !removed.neighbours.contains(id));
    if is_taken || own::is_served_at(api, change.sql(), &removed.route.domain).await? {
        return Err(ApiError::conflict("another app has that domain now").into());
    }

    if !removed.crossed_teams && crosses_teams(api, change, app, &removed.route).await? {
        return Err(ApiError::conflict("its domain or its service belongs to another team now").into());
    }

    let drains = Some(removed.route.drain_backends);
    let created = insert(api, change, None, app, Route { id: String::new(), ..removed.route }, drains).await?;
    store::route_policy::set(change.sql(), store::parse_uuid(&created.id)?, &removed.policy).await
}
