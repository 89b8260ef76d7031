//! `flynn access`

use flynn_http_client::ClientError;
use flynn_types::access::{AppAccessChange, Invitation};

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn access [--json]
       flynn access add [--role <role>] <email>
       flynn access remove <email>
       flynn access protect
       flynn access unprotect
       flynn access move <team>

Show and change who may use an app

`add` gives a person a role for this app alone, or prints an invitation for one without an account.
In a protected app, only admins and their tokens may deploy, see secrets and run commands. `move`
gives the app to another team.

Options:
  --role=<role>  viewer, developer or admin; developer by default
  --json         as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let email = arguments.value("<email>").unwrap_or_default();
    match arguments.command()[..] {
        [] => {}
        ["add"] => {
            let added = controller.set_app_role(app, email, Some(super::role(arguments)?)).await;
            if added.as_ref().is_err_and(ClientError::is_not_found) {
                let new = Invitation { email: email.to_owned(), app: app.to_owned(), ..Invitation::default() };
                return super::user::invite(&controller, new, arguments).await;
            }
            added?;
        }
        ["remove"] => controller.set_app_role(app, email, None).await?,
        [change, ..] => {
            let team = arguments.value("<team>").map(str::to_owned);
            let is_protected = team.is_none().then_some(change == "protect");
            controller.change_app_access(app, &AppAccessChange { team, is_protected }).await?;
        }
    }

    // The list shows whether a person still has a role through the team.
    let access = controller.app_access(app).await?;
    if arguments.has("--json") {
        return output::print_json(&access);
    }
    if access.team.is_empty() {
        return output::print_line(&format!("The system app {app} is for cluster administrators only."));
    }
    let kind = if access.is_protected { "protected app" } else { "app" };
    output::print_line(&format!("The {kind} {app} belongs to the team {}.", access.team))?;
    super::print_grants(&access.grants)
}
