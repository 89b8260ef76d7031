//! `flynn user`

use flynn_controller_client::Client;
use flynn_types::access::Invitation;

use super::{place, role, roles_of, utc};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn user [--json]
       flynn user invite [--json] [--team <team>] [--role <role>] [--admin] <email>
       flynn user invitations [--json]
       flynn user reset [--json] <email>
       flynn user promote <email>
       flynn user demote <email>
       flynn user remove <email>

List, invite and remove the people of a cluster

`invite` prints a link that you pass on. It works once, for seven days. `reset` prints such a link
for a person who has lost their password or second factor. `promote` makes a person a cluster
administrator. `remove` ends a person's roles, tokens and logins at once, or their invitation.

Options:
  --team=<team>  the team that the person joins, if you manage several
  --role=<role>  viewer, developer or admin; developer by default
  --admin        as a cluster administrator
  --json         as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let email = arguments.value("<email>").unwrap_or_default().to_owned();
    match arguments.command()[..] {
        ["invite"] => {
            let is_admin = arguments.has("--admin");
            let team = match arguments.value("--team") {
                Some(team) => team.to_owned(),
                None if is_admin => String::new(),
                None => only_team(&controller).await?,
            };
            invite(&controller, Invitation { email, is_admin, team, ..Invitation::default() }, arguments).await
        }
        ["reset"] => {
            invite(&controller, Invitation { email, is_reset: true, ..Invitation::default() }, arguments).await
        }
        ["invitations"] => list_invitations(&controller, arguments.has("--json")).await,
        [change @ ("promote" | "demote")] => {
            controller.set_admin(&email, change == "promote").await?;
            let state = if change == "promote" { "now" } else { "no longer" };
            output::print_line(&format!("{email} is {state} a cluster administrator."))
        }
        ["remove"] => remove(&controller, &email.to_lowercase()).await,
        _ => list(&controller, arguments.has("--json")).await,
    }
}

async fn only_team(controller: &Client) -> Result<String, Failure> {
    let names: Vec<_> = controller.teams().await?.into_iter().map(|team| team.name).collect();
    match &names[..] {
        [only] => Ok(only.clone()),
        [] => Err(Failure::new("you are in no team: `flynn access add` invites a person to a single app")),
        _ => Err(Failure::new(format!("choose the person's team with --team: {}", names.join(", ")))),
    }
}

/// Prints only the link to standard output.
pub(super) async fn invite(controller: &Client, new: Invitation, arguments: &Arguments) -> Result<(), Failure> {
    let created = controller.invite(&Invitation { role: role(arguments)?, ..new }).await?;
    if arguments.has("--json") {
        return output::print_json(&created);
    }
    output::message(&format!("Send this link to {}. It works once, until {}.", created.email, utc(created.expires_at)));
    output::print_line(&created.url)
}

async fn remove(controller: &Client, email: &str) -> Result<(), Failure> {
    let mut invitations = controller.invitations().await?;
    invitations.retain(|invitation| invitation.email == email);
    if invitations.is_empty() || controller.users().await?.iter().any(|user| user.email == email) {
        controller.delete_user(email).await?;
        return output::print_line(&format!("Removed {email}, with all roles, tokens and logins."));
    }

    for invitation in invitations {
        controller.delete_invitation(&invitation.id).await?;
    }
    output::print_line(&format!("Withdrew the invitation of {email}."))
}

async fn list(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let users = controller.users().await?;
    if as_json {
        return output::print_json(&users);
    }

    let mut table = Table::with_header(["PERSON", "NAME", "LOGIN", "INVITED BY", "ROLES"]);
    for user in users {
        let ways =
            [(user.has_password, "password"), (user.has_second_factor, "code"), (user.has_single_sign_on, "sso")];
        let ways: Vec<_> = ways.into_iter().filter_map(|(has, way)| has.then_some(way)).collect();
        let roles = roles_of(&user);
        table.row([user.email, user.name, ways.join("+"), user.invited_by, roles].map(Cell::from));
    }
    table.print()
}

async fn list_invitations(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let invitations = controller.invitations().await?;
    if as_json {
        return output::print_json(&invitations);
    }

    let mut table = Table::with_header(["PERSON", "INVITED BY", "ENDS", "FOR"]);
    for invitation in invitations {
        let purpose = match invitation {
            Invitation { is_admin: true, .. } => "cluster administrator".to_owned(),
            Invitation { is_reset: true, .. } => "a new password".to_owned(),
            _ => format!("{} of {}", invitation.role, place(&invitation.team, &invitation.app)),
        };
        table.row([invitation.email, invitation.invited_by, utc(invitation.expires_at), purpose].map(Cell::from));
    }
    table.print()
}
