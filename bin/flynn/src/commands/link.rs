//! `flynn link` and `flynn unlink`

use flynn_controller_client::NetworkRule;

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) const HELP: &str = "usage: flynn link <app>
       flynn link --public=<service>

Let the jobs of an app connect to those of another

A link holds in one direction, at once, also for running jobs. `flynn cluster network` lists all.

Options:
  --public=<service>  let every app connect to this service, such as search-web
";

pub(super) const UNLINK_HELP: &str = "usage: flynn unlink <app>
       flynn unlink --public=<service>

Remove a link

Open connections stay.

Options:
  --public=<service>  of all apps to this service
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    set(context, arguments, true).await
}

pub(super) async fn unlink(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    set(context, arguments, false).await
}

async fn set(context: &Context, arguments: &Arguments, is_linked: bool) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let (rule, description) = match arguments.value("--public") {
        Some(service) => (NetworkRule::PublicService(service), format!("all apps to {service}")),
        None => {
            let (app, target) = (context.app()?, arguments.value("<app>").unwrap_or_default());
            if controller.app(target).await?.is_none() {
                return Err(deploy::app_not_found(&controller, target).await);
            }
            (NetworkRule::Link { app, target }, format!("{app} to {target}"))
        }
    };
    controller.set_network_rule(rule, is_linked).await?;
    output::message(&format!("{} the link from {description}.", if is_linked { "Added" } else { "Removed" }));
    if !controller.network_policy().await?.isolated {
        output::message("It has no effect until `flynn cluster network isolate`: the network is open.");
    }
    Ok(())
}
