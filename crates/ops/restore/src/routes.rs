//! Adapts an app's routes to the new cluster, and puts its previous routes back.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use flynn_controller_client::{Client, ClientError, serving_route};
use flynn_types::controller::App;
use flynn_types::error::ErrorCode;
use flynn_types::router::{Certificate, Route, RouteKind, RoutePolicy};
use serde_json::{Value, json};

use crate::error::{Result, ResultExt as _, has_code};
use crate::report;

/// The routes of an app at one moment.
pub(crate) struct RouteSnapshot {
    pub(crate) routes: Vec<Route>,
    /// By route id.
    pub(crate) policies: BTreeMap<String, RoutePolicy>,
}

impl RouteSnapshot {
    pub(crate) async fn take(client: &Client, app_id: &str) -> Result<Self, ClientError> {
        Ok(Self { routes: client.app_routes(app_id).await?, policies: client.app_route_policies(app_id).await? })
    }

    pub(crate) async fn read(client: &Client, app: &App) -> Result<Self> {
        Self::take(client, &app.id).await.with_context(|| format!("list the routes of app {}", app.name))
    }

    /// Returns the route of the same domain that now takes the requests of a new HTTP route.
    pub(crate) fn route_above(&self, new: &Route) -> Option<&Route> {
        serving_route(&self.routes, new).filter(|route| route.domain == new.domain)
    }

    /// Returns the restriction that would be undercut by a new HTTP route: that of the route which takes its requests now, or,
    /// for a new domain, that of an app whose routes are all restricted.
    fn restriction_for(&self, new: &Route) -> Option<&RoutePolicy> {
        if new.kind != RouteKind::Http {
            return None;
        }
        let restriction = |route: &Route| self.policies.get(&route.id).filter(|policy| policy.is_private());
        if let Some(above) = self.route_above(new) {
            return restriction(above);
        }

        // A redirect shows nothing of the app, so it need not be restricted.
        let is_redirect = |route: &Route| self.policies.get(&route.id).is_some_and(|it| !it.redirect_to.is_empty());
        let http_routes = || self.routes.iter().filter(|route| route.kind == RouteKind::Http && !is_redirect(route));
        let has_open_route = http_routes().any(|route| restriction(route).is_none());
        http_routes().min_by_key(|route| route.path.len()).filter(|_| !has_open_route).and_then(restriction)
    }

    /// Deletes the routes that are newer, and gives the others their settings, certificates and policies back.
    pub(crate) async fn put_back(&self, client: &Client, app: &App) -> Result<(), ClientError> {
        let mut present = Self::take(client, &app.id).await?;
        // The route of a domain cannot go before the routes of its paths.
        present.routes.sort_by_key(|route| Reverse(route.path.len()));

        for route in &present.routes {
            let policy = self.policies.get(&route.id);
            let undone = match self.routes.iter().find(|it| it.id == route.id) {
                Some(previous) => {
                    if policy != present.policies.get(&route.id) {
                        client.set_route_policy(&app.id, &route.id, &policy.cloned().unwrap_or_default()).await?;
                    }
                    if previous == route {
                        continue;
                    }
                    client.update_route(&app.id, kind_of(route), &route.id, &for_undoing(previous)).await.map(drop)
                }
                None => client.delete_route(&app.id, kind_of(route), &route.id).await.map(drop),
            };
            match undone {
                // This must not keep the app stopped.
                Err(err) if is_refusal(&err) => {
                    report(&format!("{}: the route {} stays as the backup has it: {err}", app.name, address(route)));
                }
                undone => undone?,
            }
        }
        Ok(())
    }
}

pub(crate) fn address(route: &Route) -> String {
    match route.kind {
        RouteKind::Http => format!("{}{}", route.domain, route.path.trim_end_matches('/')),
        RouteKind::Tcp => format!("port {}", route.port),
    }
}

pub(crate) fn kind_of(route: &Route) -> &'static str {
    if route.kind == RouteKind::Http { "http" } else { "tcp" }
}

/// Whether the controller's rules for routes forbid a change.
pub(crate) fn is_refusal(err: &ClientError) -> bool {
    has_code(err, ErrorCode::Conflict) || has_code(err, ErrorCode::Validation)
}

/// Returns the update that brings a route back. The controller keeps the certificates that an update does not mention.
fn for_undoing(previous: &Route) -> Value {
    let mut body = json!(Route { id: String::new(), ..for_creation(previous) });
    if previous.kind == RouteKind::Http {
        body["managed_certificate_domain"] = json!(previous.managed_certificate_domain);
        if previous.certificate.is_none() {
            body["certificate"] = Value::Null;
        }
    }
    body
}

/// Returns the saved routes, plus a copy under the new cluster's domain for each route under the old one. The copies
/// use the cluster's certificate. Domain routes precede the path routes that depend on them.
pub(crate) fn desired(saved: &[Route], old_domain: &str, domain: &str) -> Vec<Route> {
    let mut routes: Vec<Route> = saved.iter().map(for_creation).collect();
    if !old_domain.is_empty() && !domain.is_empty() && old_domain != domain {
        let moved = routes.iter().filter(|route| route.kind == RouteKind::Http).filter_map(|route| {
            let name = route.domain.strip_suffix(old_domain).filter(|name| name.is_empty() || name.ends_with('.'))?;
            let domain = format!("{name}{domain}");
            Some(Route { domain, managed_certificate_domain: String::new(), ..route.clone().without_key() })
        });
        let moved: Vec<_> = moved.collect();
        routes.extend(moved);
    }
    routes.sort_by_key(|route| route.path.len());
    routes
}

/// Returns the saved route with those settings of the existing one that a restore must not take back.
pub(crate) fn replacement(mut saved: Route, existing: &Route) -> Route {
    // The operator decides when visitors may write to the restored data.
    saved.maintenance |= existing.maintenance;

    // The saved certificate may have expired. An update without one keeps the present certificate.
    if existing.certificate.is_some() || !existing.managed_certificate_domain.is_empty() {
        saved = saved.without_key();
        saved.managed_certificate_domain.clone_from(&existing.managed_certificate_domain);
    }

    keep_https(&mut saved, existing);
    saved
}

/// Returns a saved route that the app no longer has, with the HTTPS redirect and HSTS of the route that now serves its path.
pub(crate) fn returning(mut saved: Route, present: &RouteSnapshot) -> Route {
    if let Some(above) = present.route_above(&saved) {
        keep_https(&mut saved, above);
    }
    saved
}

/// Visitors must not begin to send their passwords over plain HTTP.
pub(crate) fn keep_https(saved: &mut Route, present: &Route) {
    saved.https_redirect |= present.https_redirect;
    saved.hsts = present.hsts.or(saved.hsts);
}

/// Returns the saved policy, except that a restricted route keeps admitting the same visitors.
pub(crate) fn replacement_policy(saved: &RoutePolicy, existing: Option<&RoutePolicy>) -> RoutePolicy {
    let mut policy = saved.clone();
    if let Some(existing) = existing.filter(|existing| existing.is_private()) {
        policy.users.clone_from(&existing.users);
        policy.allowed_networks.clone_from(&existing.allowed_networks);
    }
    policy
}

/// Returns the policy for a saved route that the app no longer has. It must not open what the present routes restrict.
pub(crate) fn policy_of_returning(
    route: &Route,
    saved: Option<&RoutePolicy>,
    present: &RouteSnapshot,
) -> Option<RoutePolicy> {
    let restriction = present.restriction_for(route);
    if restriction.is_none() || saved.is_some_and(RoutePolicy::is_private) {
        return saved.cloned();
    }
    Some(replacement_policy(&saved.cloned().unwrap_or_default(), restriction))
}

/// Returns the domain whose routes a copy gets: the app's own name, or else a domain with a password, or else any.
///
/// A domain that redirects would lead the visitors of the copy to the original.
pub(crate) fn model_domain(
    routes: &[Route],
    policies: &BTreeMap<String, RoutePolicy>,
    own_domain: &str,
) -> Option<String> {
    let policy = |route: &Route| policies.get(&route.id).cloned().unwrap_or_default();
    let is_private = |domain: &str| {
        let mut policies = routes.iter().filter(|route| route.domain == domain).map(policy);
        policies.any(|policy| policy.is_private())
    };

    let roots = routes.iter().filter(|route| route.kind == RouteKind::Http && route.path == "/" && route.port == 0);
    let serving = roots.filter(|route| policy(route).redirect_to.is_empty());
    serving
        .max_by_key(|route| (route.domain == own_domain, is_private(&route.domain)))
        .map(|route| route.domain.clone())
}

/// The controller gives an app another prefix if a different app has the services of its name.
pub(crate) fn adopt_prefix(service: &mut String, saved: &App, app: &App) {
    if let Some(rest) = service.strip_prefix(saved.service_prefix()).filter(|rest| rest.starts_with('-')) {
        *service = format!("{}{rest}", app.service_prefix());
    }
}

/// Whether two routes match the same requests.
pub(crate) fn matches_same_requests(one: &Route, other: &Route) -> bool {
    let path = |route: &Route| route.path.trim_end_matches('/').to_owned();
    let has_same_protocol = one.kind == other.kind && one.is_udp() == other.is_udp();
    has_same_protocol && one.port == other.port && one.domain == other.domain && path(one) == path(other)
}

/// Clears the fields that the controller assigns, except for the id, which leads to the route's policy.
fn for_creation(route: &Route) -> Route {
    let own = |it: &Certificate| Certificate { cert: it.cert.clone(), key: it.key.clone(), ..Certificate::default() };
    Route {
        parent_ref: String::new(),
        // A managed certificate is ordered again.
        certificate: route.certificate.as_ref().filter(|_| route.managed_certificate_domain.is_empty()).map(own),
        created_at: Default::default(),
        updated_at: Default::default(),
        ..route.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saved::SavedApp;

    fn http(domain: &str, path: &str) -> Route {
        Route { domain: domain.into(), path: path.into(), ..Route::default() }
    }

    #[test]
    fn routes_below_the_old_domain_get_a_second_one() {
        let tcp = Route { kind: RouteKind::Tcp, port: 3000, ..Route::default() };
        let own = Route {
            certificate: Some(Certificate { cert: "c".into(), ..Certificate::default() }),
            ..http("shop.old.test", "/")
        };
        let saved = [
            http("www.old.test", "/api/"),
            own,
            http("shop.example", "/"),
            http("gold.test", "/"),
            http("old.test", "/"),
            tcp,
        ];
        let names = |routes: Vec<Route>| -> Vec<String> {
            routes
                .iter()
                .map(|route| {
                    format!("{}{}{}", route.domain, route.path, if route.certificate.is_some() { "+" } else { "" })
                })
                .collect()
        };
        assert_eq!(
            names(desired(&saved, "old.test", "new.test")),
            [
                "",
                "shop.old.test/+",
                "shop.example/",
                "gold.test/",
                "old.test/",
                "shop.new.test/",
                "new.test/",
                "www.old.test/api/",
                "www.new.test/api/",
            ]
        );
        assert_eq!(desired(&saved, "old.test", "old.test").len(), saved.len());
    }

    #[test]
    fn a_removed_route_does_not_return_as_a_way_around_a_newer_password() {
        let private = RoutePolicy { users: vec!["ann:salt:hash".into()], ..RoutePolicy::default() };
        let with_id = |domain: &str, path: &str| Route { id: format!("{domain}{path}"), ..http(domain, path) };
        let policies = [("shop/".to_owned(), private.clone())].into();
        let mut present = RouteSnapshot { routes: vec![with_id("shop", "/")], policies };
        let policy = |present: &RouteSnapshot, domain, path| policy_of_returning(&http(domain, path), None, present);

        assert_eq!(policy(&present, "shop", "/api/"), Some(private.clone()));
        assert_eq!(policy(&present, "www", "/"), Some(private.clone()));

        present.routes.push(with_id("old", "/"));
        present.policies.insert("old/".into(), RoutePolicy { redirect_to: "shop".into(), ..RoutePolicy::default() });
        assert_eq!(policy(&present, "www", "/"), Some(private.clone()), "a redirect is not an open route");

        present.routes.push(with_id("shop", "/help/"));
        assert_eq!(policy(&present, "shop", "/helpers/"), Some(private));
        assert_eq!(policy(&present, "shop", "/help/new/"), None);
        assert_eq!(policy(&present, "www", "/"), None);
    }

    #[test]
    fn a_copy_neither_redirects_to_the_original_nor_lacks_its_password() {
        let mut saved = SavedApp::default();
        let mut add = |domain: &str, policy| {
            saved.routes.push(Route { id: domain.into(), domain: domain.into(), path: "/".into(), ..Route::default() });
            saved.route_policies.insert(domain.to_owned(), serde_json::from_value(policy).unwrap());
            model_domain(&saved.routes, &saved.route_policies, "shop.cluster.test")
        };

        assert_eq!(add("shop.cluster.test", json!({ "redirect_to": "admin.test" })), None);
        assert_eq!(add("admin.test", json!({ "users": ["ann:salt:hash"] })).unwrap(), "admin.test");
        assert_eq!(add("open.test", json!({})).unwrap(), "admin.test");
    }

    #[test]
    fn a_route_keeps_its_newer_redirect_to_https() {
        let existing = Route { https_redirect: true, ..http("shop", "/") };
        assert!(replacement(http("shop", "/"), &existing).https_redirect);
    }

    #[test]
    fn going_back_removes_only_the_certificates_that_a_route_did_not_have() {
        let plain = for_undoing(&http("a", "/"));
        assert_eq!(plain.get("certificate"), Some(&Value::Null));
        assert_eq!(plain["managed_certificate_domain"], "");

        let certificate = Some(Certificate { cert: "c".into(), ..Certificate::default() });
        let own = Route { certificate, ..http("a", "/") };
        assert_eq!(for_undoing(&own)["certificate"]["cert"], "c");

        let managed = for_undoing(&Route { managed_certificate_domain: "a".into(), ..own });
        assert_eq!(managed.get("certificate"), None);
        assert_eq!(managed["managed_certificate_domain"], "a");
    }

    #[test]
    fn a_path_is_the_same_with_and_without_its_last_slash() {
        assert!(
            matches_same_requests(&http("a", ""), &http("a", "/"))
                && matches_same_requests(&http("a", "/b"), &http("a", "/b/"))
        );
        assert!(
            !matches_same_requests(&http("a", "/b"), &http("a", "/"))
                && !matches_same_requests(&http("a", "/"), &http("b", "/"))
        );
    }
}
