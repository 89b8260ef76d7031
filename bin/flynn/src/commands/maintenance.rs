//! `flynn maintenance`

use flynn_types::router::{Route, RouteKind};

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn maintenance
       flynn maintenance on
       flynn maintenance off

Show visitors a maintenance page instead of an app

All HTTP routes of the app answer 503. Its jobs keep running.
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let mut routes = controller.app_routes(app).await?;
    routes.retain(|route| route.kind == RouteKind::Http);
    let [state] = arguments.command()[..] else { return show(&routes) };

    let maintenance = state == "on";
    if routes.is_empty() {
        return Err(Failure::new(format!("{app} has no HTTP route")));
    }
    if maintenance && controller.app(app).await?.is_some_and(|app| app.is_system()) {
        return Err(Failure::new(format!("{app} is a part of the platform, which you could no longer reach")));
    }
    for route in routes.into_iter().filter(|route| route.maintenance != maintenance) {
        // The controller leaves the certificate unchanged if none is sent.
        let changed = Route { maintenance, ..route.without_key() };
        controller.update_route(app, "http", &changed.id, &changed).await?;
    }
    output::message(&format!("Maintenance is {state} for {app}."));
    Ok(())
}

fn show(routes: &[Route]) -> Result<(), Failure> {
    let closed: Vec<_> =
        routes.iter().filter(|route| route.maintenance).map(|it| format!("{}{}", it.domain, it.path)).collect();
    match closed.len() {
        0 => output::print_line("off"),
        count if count == routes.len() => output::print_line("on"),
        _ => output::print_line(&format!("on for {}", closed.join(", "))),
    }
}
