//! Warns of a path that everybody can reach although the route above it is private.

use flynn_controller_client::Client;
use flynn_types::router::{Route, RoutePolicy};

use crate::output;

/// Names the app's open routes below the changed one, or the changed one itself. The change is made, so nothing here fails.
pub(super) async fn warn(controller: &Client, app: &str, changed: &Route) {
    let Ok((routes, policies)) = tokio::try_join!(controller.app_routes(app), controller.app_route_policies(app))
    else {
        return;
    };
    let is_private = |route: &Route| policies.get(&route.id).is_some_and(RoutePolicy::is_private);

    for open in routes.iter().filter(|route| !is_private(route)) {
        let mut private = routes.iter().filter(|route| is_private(route) && lies_below(open, route));
        if private.any(|above| above.id == changed.id || open.id == changed.id) {
            output::message(&format!(
                "{}{} is open to everybody, because each route has its own policy. \
                 To close it, pass --basic-auth or --allow to `flynn route update http/{}`.",
                open.domain, open.path, open.id
            ));
        }
    }
}

/// Stored paths end with a slash.
fn lies_below(route: &Route, above: &Route) -> bool {
    (&route.domain, route.port) == (&above.domain, above.port) && route.path.starts_with(&above.path)
}
