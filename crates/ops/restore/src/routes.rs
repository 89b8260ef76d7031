//! Adapts an app's routes to the new cluster.

use flynn_types::router::{Certificate, Route, RouteKind};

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

/// Whether two routes match the same requests.
pub(crate) fn matches_same_requests(one: &Route, other: &Route) -> bool {
    let path = |route: &Route| route.path.trim_end_matches('/').to_owned();
    one.kind == other.kind && one.port == other.port && one.domain == other.domain && path(one) == path(other)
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
