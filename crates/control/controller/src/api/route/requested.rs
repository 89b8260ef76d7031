//! Completes a new route with the values that its request leaves out.

use flynn_core::auth::Caller;
use flynn_core::{ApiState, routes};
use flynn_store::{Change, Result};
use flynn_types::controller::App;
use flynn_types::router::{Route, RouteKind};
use serde_json::{Map, Value};

/// Creates the route of a request. `fields` is the route as it was sent, because a missing field is not the same as `false`.
pub(super) async fn insert(
    api: &ApiState,
    change: &mut Change,
    caller: &Caller,
    app: &App,
    mut route: Route,
    fields: Option<&Map<String, Value>>,
) -> Result<Route> {
    let field = |name: &str| fields.and_then(|fields| fields.get(name));
    if route.kind == RouteKind::Http && field("maintenance").is_none() {
        route.maintenance = routes::is_in_maintenance(change, app).await?;
    }

    let drains = field("drain_backends").and_then(Value::as_bool);
    routes::insert(api, change, Some(caller), app, route, drains).await
}
