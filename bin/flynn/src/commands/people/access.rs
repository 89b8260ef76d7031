//! `flynn access`

use flynn_controller_client::Client;
use flynn_http_client::ClientError;
use flynn_types::access::{Action, AppAccessChange, Invitation};

use super::review::{self, Scope};
use crate::commands::resource;
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn access [--json]
       flynn access add [--role <role>] <email>
       flynn access remove [--rotate] <email>
       flynn access protect
       flynn access unprotect
       flynn access move [--force] <team>

Show and change who may use an app

`add` gives a person a role for this app alone, or prints an invitation for one without an account.
`remove` lists what the person has read and set up, and offers to rotate the database passwords.
In a protected app, only admins and their tokens may deploy, see secrets and run commands.

`move` gives the app to another team. It is refused while the app shares a link, a database or
anything else with apps or people outside of that team.

Options:
  --role=<role>  viewer, developer or admin; developer by default
  --rotate       rotate the database passwords that the person may know, without asking
  --force        move the app in spite of what it shares; for cluster administrators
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
        ["remove"] => {
            // The review takes only a name, and the caller may be about to lose their own role.
            let name = controller.app(app).await?.map_or_else(|| app.to_owned(), |app| app.name);
            controller.set_app_role(app, email, None).await?;

            // The passwords must be rotated even if the list cannot be shown.
            let shown = show(&controller, app, false).await;
            return review::after_removal(&controller, email, Scope::App(&name), arguments).await.and(shown);
        }
        ["move"] => return move_app(&controller, app, arguments).await,
        [change, ..] => {
            let change = AppAccessChange { team: None, is_protected: Some(change == "protect") };
            controller.change_app_access(app, &change).await?;
        }
    }
    show(&controller, app, arguments.has("--json")).await
}

async fn move_app(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let team = arguments.value("<team>").unwrap_or_default();
    let former_team = controller.app_access(app).await?.team;
    if arguments.has("--force") {
        controller.force_move_app(app, team).await?;
    } else {
        controller.change_app_access(app, &AppAccessChange { team: Some(team.to_owned()), is_protected: None }).await?;
    }
    show(controller, app, false).await?;

    // An older controller lacks both this check and the rotation.
    if former_team == team || controller.check_permission(app, Action::Read).await?.is_none() {
        return Ok(());
    }
    let mut databases = controller.attachments(app).await?.unwrap_or_default();
    databases.retain(resource::is_in_cluster);
    if !databases.is_empty() {
        output::message(&format!(
            "The people of the team {former_team} may know the passwords of its databases. These commands change them:"
        ));
    }
    for database in &databases {
        output::message(&format!("  flynn -a {app} resource rotate {}", resource::label(database)));
    }
    Ok(())
}

async fn show(controller: &Client, app: &str, as_json: bool) -> Result<(), Failure> {
    // The list shows whether a person still has a role through the team.
    let access = controller.app_access(app).await?;
    if as_json {
        return output::print_json(&access);
    }
    if access.team.is_empty() {
        return output::print_line(&format!("The system app {app} is for cluster administrators only."));
    }
    let kind = if access.is_protected { "protected app" } else { "app" };
    output::print_line(&format!("The {kind} {app} belongs to the team {}.", access.team))?;
    super::print_grants(&access.grants)
}
