//! The policies of HTTP routes: redirects, passwords, allowed addresses, compression and request logs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::Json;
use axum::extract::{Path, Query, State};
use flynn_types::access::Action;
use flynn_types::controller::{App, EventType};
use flynn_types::router::{Route, RouteKind, RoutePolicy};
use ipnet::IpNet;
use url::Url;

use super::{event, find, insert, parent_ref};
use crate::api::endpoints::Endpoints;
use crate::auth::{Authorized, Caller, Permission};
use crate::database::Change;
use crate::error::{Result, invalid};
use crate::input::{Input, RawBody, RouteWithPolicy};
use crate::state::ApiState;
use crate::store::{self, route_policy::Policies};

/// For users and for networks. The router searches these lists for each request.
const MAX_ENTRIES: usize = 1000;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/route-policies", Permission::Cluster, "Policies of all routes, or of one, by route id", list_all)
        .parameter::<String>("route", "The id of one route")
        .get(
            "/apps/{app}/route-policies",
            Permission::App(Action::Read),
            "Policies of an app's routes, by route id",
            list,
        )
        .post(
            "/apps/{app}/route-policies",
            Permission::App(Action::Deploy),
            "Create a route together with its policy",
            create,
        )
        .request::<RouteWithPolicy>()
        .put(
            "/apps/{app}/route-policies/{id}",
            Permission::App(Action::Deploy),
            "Replace the policy of a route",
            replace,
        )
        .request::<RoutePolicy>()
}

async fn list_all(
    State(api): State<ApiState>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Result<Json<Policies>> {
    let route = parameters.get("route").filter(|id| !id.is_empty()).map(|id| store::parse_uuid(id)).transpose()?;
    Ok(Json(store::route_policy::list(&mut *api.sql().await?, None, route).await?))
}

async fn list(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Policies>> {
    let mut sql = api.sql().await?;
    Ok(Json(store::route_policy::list(&mut sql, Some(&parent_ref(&app)), None).await?))
}

async fn create(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    body: RawBody,
) -> Result<Json<Route>> {
    let RouteWithPolicy { route, policy } = body.decode()?;
    let drains = body.fields.get("route").and_then(|route| route["drain_backends"].as_bool());

    let mut change = api.change().await?;
    let created = insert(&api, &mut change, Some(&caller), &app, route, drains).await?;
    set(&mut change, &app, &created, policy).await?;
    change.commit().await?;
    Ok(Json(created))
}

async fn replace(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, id)): Path<(String, String)>,
    Input(policy): Input<RoutePolicy>,
) -> Result<()> {
    let mut change = api.change().await?;
    store::route::lock_all(change.sql()).await?;
    let route = find(change.sql(), &app, "http", &id).await?;
    set(&mut change, &app, &route, policy).await?;
    // Routers read the policy again after each event of its route.
    change.emit(event(EventType::Route, &route));
    change.commit().await
}

async fn set(change: &mut Change, app: &App, route: &Route, mut policy: RoutePolicy) -> Result<()> {
    if route.kind != RouteKind::Http {
        return Err(invalid("", "only an HTTP route can have a policy"));
    }
    let restricts = !policy.users.is_empty() || !policy.allowed_networks.is_empty() || !policy.redirect_to.is_empty();
    if restricts && flynn_catalogue::Catalogue::own().reserves_service(&route.service) {
        return Err(invalid(
            "",
            format!("restricting a route of {} could lock everybody out of the cluster", app.name),
        ));
    }
    if policy.users.len().max(policy.allowed_networks.len()) > MAX_ENTRIES {
        return Err(invalid("", format!("a route may have {MAX_ENTRIES} users and {MAX_ENTRIES} allowed networks")));
    }
    if policy.users.iter().any(|user| user.split(':').count() != 3) {
        return Err(invalid("users", "must have the form NAME:SALT:HASH"));
    }

    for text in &mut policy.allowed_networks {
        let network = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        let network = network
            .ok_or_else(|| invalid("", format!("{text:?} is no address, and no network such as 192.0.2.0/24")))?;
        *text = network.trunc().to_string();
    }
    if !policy.redirect_to.is_empty() {
        policy.redirect_to = redirect_target(&policy.redirect_to, route)?;
    }
    store::route_policy::set(change.sql(), store::parse_uuid(&route.id)?, &policy).await
}

/// Returns the target in ASCII, with a scheme only if it had one.
fn redirect_target(text: &str, route: &Route) -> Result<String> {
    let added = if text.contains("://") { "" } else { "https://" };
    let is_plain = |url: &Url| matches!(url.scheme(), "http" | "https") && url.query().or(url.fragment()).is_none();
    let url = Url::parse(&format!("{added}{text}")).ok().filter(is_plain);
    let url =
        url.ok_or_else(|| invalid("", format!("cannot redirect to {text:?}: use a domain, or a URL without a query")))?;
    if url.host_str() == Some(&route.domain) && url.port().is_none() {
        return Err(invalid("", format!("{} would redirect to itself", route.domain)));
    }
    Ok(url.as_str()[added.len()..].trim_end_matches('/').to_owned())
}
