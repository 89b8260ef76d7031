//! `flynn link` and `flynn unlink`

use flynn_controller_client::{Client, NetworkRule};

use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) const HELP: &str = "usage: flynn link [--json]
       flynn link <app>
       flynn link --public=<service>

Let the jobs of an app connect to those of another

A link holds in one direction, at once, also for running jobs. Only a cluster administrator can
link the apps of two teams. Without arguments, the command lists the links from and to the app.

Options:
  --public=<service>  let every app connect to this service, such as search-web
  --json              as JSON
";

pub(super) const UNLINK_HELP: &str = "usage: flynn unlink <app>
       flynn unlink --from=<app>
       flynn unlink --public=<service>

Remove a link

The people of either app can remove a link. Open connections stay.

Options:
  --from=<app>        of that app to this one
  --public=<service>  of all apps to this service
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.value("<app>").is_none() && !arguments.has("--public") {
        return list(context, arguments.has("--json")).await;
    }
    set(context, arguments, None, true).await
}

pub(super) async fn unlink(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    set(context, arguments, arguments.value("--from"), false).await
}

/// With a `source`, the link leads to the current app.
async fn set(context: &Context, arguments: &Arguments, source: Option<&str>, is_linked: bool) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let (rule, description) = match arguments.value("--public") {
        Some(service) => (NetworkRule::PublicService(service), format!("all apps to {service}")),
        None => {
            let (own, other) = (context.app()?, source.or(arguments.value("<app>")).unwrap_or_default());
            if controller.app(other).await?.is_none() && !is_linked_with(&controller, own, other).await? {
                return Err(deploy::app_not_found(&controller, other).await);
            }
            let (app, target) = if source.is_some() { (other, own) } else { (own, other) };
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

/// The app of another team is invisible to the caller, except at the other end of a link.
async fn is_linked_with(controller: &Client, app: &str, other: &str) -> Result<bool, Failure> {
    let links = controller.app_links(app).await?.unwrap_or_default();
    Ok(links.iter().any(|link| link.app == other || link.target == other))
}

async fn list(context: &Context, as_json: bool) -> Result<(), Failure> {
    let (app, controller) = (context.app()?, context.controller().await?);
    let Some(links) = controller.app_links(app).await? else {
        if controller.app(app).await?.is_none() {
            return Err(deploy::app_not_found(&controller, app).await);
        }
        return Err(Failure::outdated_cluster("list the links of one app").hint("`flynn cluster network` lists all"));
    };
    if as_json {
        return output::print_json(&links);
    }

    let mut table = Table::with_header(["FROM", "FROM TEAM", "TO", "TO TEAM"]);
    for link in links {
        // A system app has no team.
        let [team, target_team] =
            [link.team, link.target_team].map(|team| if team.is_empty() { "-".to_owned() } else { team });
        table.row([link.app, team, link.target, target_team].map(Cell::from));
    }
    table.print()
}
