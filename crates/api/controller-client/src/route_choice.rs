//! Matches addresses to routes, and compares the access restrictions of routes. Sends no requests.

use std::collections::BTreeMap;

use flynn_types::router::{Route, RouteKind, RoutePolicy};

/// Returns the front page of the newest domain under which visitors get an app itself, and not a redirect.
///
/// The routes are those of one app with the newest first, as the controller lists them. The policies are by route id.
pub fn front_page<'a>(routes: &'a [Route], policies: &BTreeMap<String, RoutePolicy>) -> Option<&'a Route> {
    let is_redirect = |route: &Route| policies.get(&route.id).is_some_and(|policy| !policy.redirect_to.is_empty());
    let has_address = |route: &Route| route.kind == RouteKind::Http && !route.domain.starts_with('*');
    let pages = routes.iter().filter(|route| has_address(route) && !is_redirect(route));

    let newest = pages.clone().next()?;
    pages.filter(|route| route.domain == newest.domain).min_by_key(|route| route.path.len())
}

/// Returns the HTTP route that takes the requests for the domain, port and path of `wanted`, which need not exist.
///
/// As in the router, the most specific domain wins, and then the longest path. A wildcard also covers its own name.
pub fn serving_route<'a>(routes: impl IntoIterator<Item = &'a Route>, wanted: &Route) -> Option<&'a Route> {
    let directory = |route: &Route| format!("{}/", route.path.trim_end_matches('/'));
    let name = |route: &Route| route.domain.trim_end_matches('.').to_ascii_lowercase();
    let wanted_name = format!(".{}", name(wanted));
    let covers_domain = |route: &Route| match name(route).strip_prefix('*') {
        Some(suffix) => wanted_name.ends_with(suffix),
        None => name(route) == name(wanted),
    };
    let covers = |route: &&Route| {
        let is_same_site = route.kind == RouteKind::Http && route.port == wanted.port && covers_domain(route);
        is_same_site && directory(wanted).starts_with(&directory(route))
    };

    let specificity = |route: &&Route| (name(route) == name(wanted), route.domain.len(), route.path.len());
    routes.into_iter().filter(covers).max_by_key(specificity)
}

/// Whether `policy` lets nobody through to the app whom `restriction` keeps out. A redirect lets nobody through.
pub fn keeps_out_as(policy: &RoutePolicy, restriction: &RoutePolicy) -> bool {
    // An empty list admits everybody.
    let is_within = |own: &[String], limit: &[String]| {
        limit.is_empty() || (!own.is_empty() && own.iter().all(|entry| limit.contains(entry)))
    };
    let is_as_narrow = is_within(&policy.users, &restriction.users)
        && is_within(&policy.allowed_networks, &restriction.allowed_networks);
    is_as_narrow || !policy.redirect_to.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address is also the route's id.
    fn route(address: &str) -> Route {
        let (domain, path) = address.split_at(address.find('/').unwrap());
        Route { id: address.into(), domain: domain.into(), path: path.into(), ..Route::default() }
    }

    #[test]
    fn people_are_sent_to_the_site_and_not_to_a_newer_path_wildcard_or_redirect() {
        let routes = ["www.shop.org/", "*.shop.org/", "shop.org/admin/", "shop.org/", "shop.test/"].map(route);
        let redirect = RoutePolicy { redirect_to: "shop.org".into(), ..RoutePolicy::default() };
        let policies = [("www.shop.org/".to_owned(), redirect)].into();

        assert_eq!(front_page(&routes, &policies).unwrap().id, "shop.org/");
        assert_eq!(front_page(&routes[..2], &policies), None);
    }

    #[test]
    fn the_office_network_does_not_replace_a_password() {
        let ann = RoutePolicy { users: vec!["ann:salt:hash".into()], ..RoutePolicy::default() };
        let office = RoutePolicy { allowed_networks: vec!["192.0.2.0/24".into()], ..RoutePolicy::default() };
        let ann_in_the_office = RoutePolicy { users: ann.users.clone(), ..office.clone() };

        assert!(keeps_out_as(&ann, &ann) && keeps_out_as(&ann_in_the_office, &ann));
        assert!(!keeps_out_as(&office, &ann) && !keeps_out_as(&ann, &ann_in_the_office));
        assert!(!keeps_out_as(&RoutePolicy::default(), &office));
    }

    #[test]
    fn a_request_goes_to_the_most_specific_domain_and_its_longest_path() {
        let routes = ["*.org/", "*.shop.org/", "*.shop.org/api/", "a.shop.org/", "a.shop.org/admin/"].map(route);
        let serving = |address| serving_route(&routes, &route(address)).map(|route| route.id.as_str());

        assert_eq!(serving("a.shop.org/admin/users/"), Some("a.shop.org/admin/"));
        assert_eq!(serving("a.shop.org/administrators/"), Some("a.shop.org/"));
        assert_eq!(serving("a.shop.org/api/"), Some("a.shop.org/"));
        assert_eq!(serving("b.shop.org/api/"), Some("*.shop.org/api/"));
        assert_eq!(serving("Shop.org./"), Some("*.shop.org/"));
        assert_eq!(serving("workshop.org/"), Some("*.org/"));
        assert_eq!(serving("shop.test/"), None);
    }
}
