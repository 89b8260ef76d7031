//! `flynn open`

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use flynn_controller_client::front_page;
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
    let policies = controller.app_route_policies(app).await.unwrap_or_default();

    // If all domains of the app redirect, the browser follows the redirect.
    let route = front_page(&routes, &policies).or_else(|| front_page(&routes, &BTreeMap::new())).ok_or_else(|| {
        Failure::new(format!("app {app} has no HTTP route")).hint("`flynn route add http DOMAIN` adds one")
    })?;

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
