//! `flynn sleep`

use flynn_controller_client::Client;
use flynn_types::scaling::{Scaling, Sleep};

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) const HELP: &str = "usage: flynn sleep [--json]
       flynn sleep after <time>
       flynn sleep ignore [<entry>...]
       flynn sleep off

Stop an app's web jobs while it has no requests

`after` takes a time such as 15m. The next request waits until the app has started again.
`ignore` replaces the list of requests that neither wake the app nor keep it awake. An <entry>
is a path such as /health, or a part of a user agent such as UptimeRobot.

Options:
  --json  as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let present = scaling_of(&controller, app).await?;

    let sleep = match arguments.command()[..] {
        ["after"] => {
            let after = arguments.value("<time>").unwrap_or_default().to_owned();
            Some(Sleep { after, ..present.settings.sleep.unwrap_or_default() })
        }
        ["ignore"] => {
            let Some(sleep) = present.settings.sleep else {
                return Err(Failure::new(format!("{app} does not sleep: type `flynn sleep after 15m` first")));
            };
            Some(Sleep { ignore: arguments.values("<entry>").into_iter().map(str::to_owned).collect(), ..sleep })
        }
        ["off"] => None,
        _ if arguments.has("--json") => return output::print_json(&present),
        _ => return show(app, &present),
    };
    show(app, &controller.set_sleep(app, sleep.as_ref()).await?)
}

pub(super) async fn scaling_of(controller: &Client, app: &str) -> Result<Scaling, Failure> {
    match controller.scaling(app).await? {
        Some(scaling) => Ok(scaling),
        None if controller.app(app).await?.is_none() => Err(deploy::app_not_found(controller, app).await),
        None => Err(Failure::outdated_cluster("let apps sleep or scale by themselves")),
    }
}

fn show(app: &str, scaling: &Scaling) -> Result<(), Failure> {
    let Some(sleep) = &scaling.settings.sleep else { return output::print_line(&format!("{app} does not sleep.")) };

    let state = if scaling.asleep.is_empty() { "" } else { " It is asleep now." };
    output::print_line(&format!("{app} sleeps after {} without requests.{state}", sleep.after))?;
    if !sleep.ignore.is_empty() {
        output::print_line(&format!("These do not count: {}", sleep.ignore.join(", ")))?;
    }
    for warning in &scaling.warnings {
        output::message(&output::escape_controls(warning));
    }
    Ok(())
}
