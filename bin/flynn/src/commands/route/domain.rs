//! Converts domains between Unicode and Punycode: `bücher.example` and `xn--bcher-kva.example`.

use flynn_types::router::{Route, RouteKind};
use percent_encoding::percent_decode_str;
use url::Host;

use crate::failure::Failure;

/// Returns the Unicode form.
pub(super) fn to_unicode(domain: &str) -> String {
    if !domain.contains("xn--") {
        return domain.to_owned();
    }
    let (wildcard, name) = domain.strip_prefix("*.").map_or(("", domain), |name| ("*.", name));
    match url::quirks::domain_to_unicode(name) {
        unreadable if unreadable.is_empty() => domain.to_owned(),
        name => format!("{wildcard}{name}"),
    }
}

/// Returns the form that all names of one domain share.
fn canonical(domain: &str) -> String {
    let (wildcard, name) = domain.strip_prefix("*.").map_or(("", domain), |name| ("*.", name));
    let name = match Host::parse(name) {
        Ok(Host::Domain(name)) => name,
        _ => name.to_ascii_lowercase(),
    };
    format!("{wildcard}{}", name.trim_end_matches('.'))
}

/// Decodes a path that was copied from a URL, because routers compare decoded paths.
pub(super) fn decode_path(path: &str) -> Result<String, Failure> {
    if path.contains(['?', '#']) {
        return Err(Failure::new(format!("routes match only paths: remove the query or fragment from {path:?}")));
    }
    Ok(percent_decode_str(path).decode_utf8().map_or_else(|_| path.to_owned(), String::from))
}

/// Returns the routes of a domain, or of the path below it that is given with it.
pub(super) fn find<'a>(routes: &'a [Route], text: &str) -> Vec<&'a Route> {
    let (domain, path) = text.split_once('/').map_or((text, None), |(domain, path)| (domain, Some(path)));
    let domain = canonical(domain);
    let path = path.map(|path| decode_path(path).unwrap_or_else(|_| path.to_owned()));
    let is_match = |route: &&Route| {
        route.kind == RouteKind::Http
            && canonical(&route.domain) == domain
            && path.as_ref().is_none_or(|path| route.path.trim_matches('/') == path.trim_matches('/'))
    };
    routes.iter().filter(is_match).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_is_found_by_any_form_of_its_domain() {
        let route = |domain: &str, path: &str| Route { domain: domain.into(), path: path.into(), ..Route::default() };
        let routes = [
            route("xn--bcher-kva.example", "/"),
            route("*.xn--bcher-kva.example", "/"),
            route("shop.example", "/"),
            route("shop.example", "/docs/"),
            Route { kind: RouteKind::Tcp, ..route("", "") },
        ];
        for (text, expected) in [
            ("bücher.example", &[0][..]),
            ("Bücher.Example.", &[0]),
            ("xn--bcher-kva.example/", &[0]),
            ("*.bücher.example", &[1]),
            ("shop.example", &[2, 3]),
            ("shop.example/", &[2]),
            ("shop.example/docs", &[3]),
            ("shop.example/d%6fcs", &[3]),
            ("other.example", &[]),
        ] {
            let expected: Vec<_> = expected.iter().map(|index: &usize| &routes[*index]).collect();
            assert_eq!(find(&routes, text), expected, "{text}");
        }
        assert_eq!(to_unicode("*.xn--bcher-kva.example"), "*.bücher.example");
        assert_eq!(to_unicode("shop.example"), "shop.example");
    }
}
