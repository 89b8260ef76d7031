//! Restores an app's routes from the backup. Routes that were added since the backup stay.
//!
//! A route that the controller refuses is reported and left out, unless that would open what the route restricted.

use flynn_controller_client::{Client, ClientError, keeps_out_as, serving_route};
use flynn_types::controller::App;
use flynn_types::router::{Route, RouteKind, RoutePolicy};
use serde_json::json;

use crate::error::{Result, ResultExt as _, failure};
use crate::routes::{self, RouteSnapshot};
use crate::saved::SavedApp;
use crate::{Cluster, report};

/// A route with a password or a list of addresses that the controller did not accept.
struct RefusedRestriction<'a> {
    route: Route,
    policy: &'a RoutePolicy,
    reason: ClientError,
}

/// `saved_domain` is the domain of the cluster that made the backup.
pub(crate) async fn restore(cluster: &Cluster, saved_domain: &str, saved: &SavedApp, app: &App) -> Result<()> {
    let client = &cluster.client;
    let present = RouteSnapshot::read(client, app).await?;
    let mut of_http = present.routes.iter().filter(|route| route.kind == RouteKind::Http).peekable();
    let is_in_maintenance = of_http.peek().is_some() && of_http.all(|route| route.maintenance);

    let mut refused = Vec::new();
    for route in routes::desired(&saved.routes, saved_domain, &cluster.domain) {
        let address = routes::address(&route);
        let policy = saved.route_policies.get(&route.id);
        let mut route = Route { id: String::new(), ..route };
        routes::adopt_prefix(&mut route.service, &saved.app, app);

        let existing = present.routes.iter().find(|existing| routes::matches_same_requests(existing, &route));
        let set = match existing {
            Some(existing) => {
                if let Some(policy) = policy {
                    let policy = routes::replacement_policy(policy, present.policies.get(&existing.id));
                    let protected = client.set_route_policy(&app.id, &existing.id, &policy).await;
                    protected.with_context(|| format!("protect {address}"))?;
                }
                let route = routes::replacement(route.clone(), existing);
                client.update_route(&app.id, routes::kind_of(&route), &existing.id, &route).await
            }
            None => {
                let route = routes::returning(route.clone(), &present);

                // Without this field, the route would follow those that were restored just before it.
                let mut body = json!(route);
                if route.kind == RouteKind::Http {
                    body["maintenance"] = json!(route.maintenance || is_in_maintenance);
                }
                let policy = routes::policy_of_returning(&route, policy, &present);
                client.create_route_with_policy(&app.id, &body, policy.as_ref()).await
            }
        };

        match set {
            Err(reason) if routes::is_refusal(&reason) => {
                report(&format!("{}: {address} does not lead to it: {reason}", app.name));
                if let Some(policy) = policy.filter(|policy| policy.is_private() && existing.is_none()) {
                    report(&format!(
                        "Warning: {address} was restricted, and another route may get its requests. Restore {} again as \
                         soon as the route can be added.",
                        app.name
                    ));
                    refused.push(RefusedRestriction { route, policy, reason });
                }
            }
            set => _ = set.with_context(|| format!("make the route {address}"))?,
        }
    }

    check_nothing_is_opened(client, &present, &refused).await
}

/// Fails if another route would lead other visitors to the address and the service of a refused route.
async fn check_nothing_is_opened(
    client: &Client,
    before: &RouteSnapshot,
    refused: &[RefusedRestriction<'_>],
) -> Result<()> {
    if refused.is_empty() {
        return Ok(());
    }

    // The route that takes the requests may belong to another app.
    let listing = || "list the cluster's routes".to_owned();
    let of_cluster = client.routes().await.with_context(listing)?;
    let policies = client.route_policies("").await.with_context(listing)?.unwrap_or_default();

    for RefusedRestriction { route, policy, reason } in refused {
        let serving = serving_route(of_cluster.iter().flatten(), route);
        let Some(serving) = serving.filter(|serving| serving.service == route.service) else { continue };

        // A restriction that the app had before the restore is newer than the saved one.
        let was_restricted = before.policies.get(&serving.id).is_some_and(RoutePolicy::is_private);
        let in_force = policies.get(&serving.id).cloned().unwrap_or_default();
        if !was_restricted && !keeps_out_as(&in_force, policy) {
            let address = routes::address(route);
            return Err(failure(if routes::matches_same_requests(serving, route) {
                format!(
                    "another app leads {address} to the service {} without its restriction. Remove that app's route, and \
                     restore again",
                    route.service
                )
            } else {
                format!(
                    "the route {} would serve {address} without its restriction. Remove the reason why the route \
                     {address} was refused, and restore the app again: {reason}",
                    routes::address(serving)
                )
            }));
        }
    }
    Ok(())
}
