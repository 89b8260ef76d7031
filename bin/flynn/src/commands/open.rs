//! `flynn open`

use std::io::IsTerminal as _;

use flynn_types::router::{Route, RouteKind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::info;
use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{browser, output};

pub(super) const HELP: &str = "usage: flynn open [--print]

Open an app in the browser

Options:
  --print  only print its address
";

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let routes = controller.app_routes(app).await?;
    let newest = routes.iter().find(|route| route.kind == RouteKind::Http && !route.domain.starts_with('*'));
    let newest = newest.ok_or_else(|| {
        Failure::new(format!("app {app} has no HTTP route")).hint("`flynn route add http DOMAIN` adds one")
    })?;

    // People want the front page, also if the route of a path such as /admin/ is newer.
    let policies = controller.app_route_policies(app).await.unwrap_or_default();
    let is_redirect = |route: &Route| policies.get(&route.id).is_some_and(|policy| !policy.redirect_to.is_empty());
    let of_domain = routes.iter().filter(|route| route.domain == newest.domain && !is_redirect(route));
    let route = of_domain.min_by_key(|route| route.path.len()).unwrap_or(newest);
    let path = if route.path.is_empty() { "/" } else { &route.path };
    let url = format!("{}{}", info::web_url(route), utf8_percent_encode(path, ENCODED));
    output::print_line(&url)?;
    if arguments.has("--print") || !std::io::stdout().is_terminal() {
        return Ok(());
    }
    if !browser::open(&url) {
        output::message("No browser could be started: open the address yourself.");
    }
    Ok(())
}
