//! `flynn user`

use std::io::IsTerminal as _;

use flynn_controller_client::Client;
use flynn_types::access::{Invitation, Role, User};

use super::review::{self, Scope};
use super::{place, role, roles_of, utc};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn user [--json]
       flynn user invite [--json] [--team <team>] [--role <role>] [--admin] <email>
       flynn user invitations [--json]
       flynn user reset [--json] [--rotate] <email>
       flynn user promote <email>
       flynn user demote <email>
       flynn user remove [--rotate] <email>
       flynn user review [--json] [--team <team>] <email>
       flynn user logins [--json]

List, invite and remove the people of a cluster

`invite` prints a link, and mails it if the cluster has a mail server. It works once, for seven
days. `reset` ends a person's password, second factor, logins and tokens at once, and prints such a
link for a new password. `promote` makes a person a cluster administrator. `remove` ends a person's
roles, tokens and logins at once, or their invitation.

`review` lists the secrets that a person has read and what they have set up, also after they have
left. `remove` and `reset` print that list too, and offer to rotate the passwords of the databases.
`logins` lists the browsers and clients in which you are logged in.

Options:
  --team=<team>  the team that the person joins, if you manage several; for `review`, only this one
  --role=<role>  viewer, developer or admin; developer by default
  --admin        as a cluster administrator
  --rotate       rotate the database passwords that the person may know, without asking
  --json         as JSON
";

/// Stands for the person of an administrator's link that was made without an address, as bootstrap does.
const ANYBODY: &str = "anybody";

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
            let new = Invitation { email: email.clone(), is_reset: true, ..Invitation::default() };
            invite(&controller, new, arguments).await?;
            review::after_removal(&controller, &email, Scope::Everywhere, arguments).await
        }
        ["review"] => review::run(&controller, &email, arguments).await,
        ["logins"] => list_logins(&controller, arguments.has("--json")).await,
        ["invitations"] => list_invitations(&controller, arguments.has("--json")).await,
        [change @ ("promote" | "demote")] => {
            controller.set_admin(&email, change == "promote").await?;
            let state = if change == "promote" { "now" } else { "no longer" };
            output::print_line(&format!("{email} is {state} a cluster administrator."))
        }
        ["remove"] => remove(&controller, &email.to_lowercase(), arguments).await,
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
    let sent = controller.send_invitation(&Invitation { role: role(arguments)?, ..new }).await?;
    if !sent.mail_error.is_empty() {
        output::message(&format!("Cannot mail the link: {}", output::escape_controls(&sent.mail_error)));
    }
    if arguments.has("--json") {
        return output::print_json(&sent);
    }

    let Invitation { email, expires_at, url, .. } = &sent.invitation;
    let verb = if sent.is_mailed { "Mailed" } else { "Send" };
    output::message(&format!("{verb} this link to {email}. It works once, until {}.", utc(*expires_at)));
    output::print_line(url)
}

async fn remove(controller: &Client, email: &str, arguments: &Arguments) -> Result<(), Failure> {
    let email = if email == ANYBODY { "" } else { email };
    let mut invitations = controller.invitations().await?;
    invitations.retain(|invitation| invitation.email == email);
    if email.is_empty() && invitations.is_empty() {
        return Err(Failure::new("no link without an address is open").hint("see `flynn user invitations`"));
    }

    let users = controller.users().await?;
    if invitations.is_empty() || users.iter().any(|user| user.email == email) {
        controller.delete_user(email).await?;
        output::print_line(&format!("Removed {email}, with all roles, tokens and logins."))?;
        for team in teams_managed_only_by(email, &users) {
            output::message(&format!(
                "The team {team} has no admin now. `flynn team add --role admin {team} EMAIL` appoints one."
            ));
        }
        return review::after_removal(controller, email, Scope::Everywhere, arguments).await;
    }

    for invitation in invitations {
        controller.delete_invitation(&invitation.id).await?;
    }
    if email.is_empty() {
        return output::print_line("Withdrew the link with which anybody could become a cluster administrator.");
    }
    output::print_line(&format!("Withdrew the invitation of {email}."))
}

fn teams_managed_only_by<'a>(email: &str, users: &'a [User]) -> Vec<&'a str> {
    let mut own = Vec::new();
    let mut of_others = Vec::new();
    for user in users {
        let teams = if user.email == email { &mut own } else { &mut of_others };
        let grants = user.grants.iter().filter(|grant| grant.role == Role::Admin && grant.app.is_empty());
        teams.extend(grants.map(|grant| grant.team.as_str()));
    }

    own.retain(|team| !of_others.contains(team));
    own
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

async fn list_logins(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let logins = controller.logins().await?.ok_or_else(|| Failure::outdated_cluster("list your logins"))?;
    if as_json {
        return output::print_json(&logins);
    }

    let mut table = Table::with_header(["ID", "KIND", "LOGIN", "FROM", "SINCE", "ENDS", "CURRENT"]);
    for login in logins {
        let cells = [
            login.id,
            if login.is_browser { "browser" } else { "client" }.to_owned(),
            if login.is_single_sign_on { "sso" } else { "password" }.to_owned(),
            if login.address.is_empty() { "-".to_owned() } else { login.address },
            utc(login.created_at),
            utc(login.expires_at),
            login.is_current.to_string(),
        ];
        table.row(cells.map(Cell::from));
    }
    table.print()
}

async fn list_invitations(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let invitations = controller.invitations().await?;
    if as_json {
        return output::print_json(&invitations);
    }

    let mut table = Table::with_header(["PERSON", "INVITED BY", "ENDS", "FOR"]);
    for mut invitation in invitations {
        if invitation.email.is_empty() && std::io::stdout().is_terminal() {
            ANYBODY.clone_into(&mut invitation.email);
        }
        let purpose = match invitation {
            Invitation { is_admin: true, .. } => "cluster administrator".to_owned(),
            Invitation { is_reset: true, .. } => "a new password".to_owned(),
            _ => format!("{} of {}", invitation.role, place(&invitation.team, &invitation.app)),
        };
        table.row([invitation.email, invitation.invited_by, utc(invitation.expires_at), purpose].map(Cell::from));
    }
    table.print()
}

#[cfg(test)]
mod tests {
    use flynn_types::access::Grant;

    use super::*;

    fn user(email: &str, roles: &[(&str, Role)]) -> User {
        let grants = roles.iter().map(|&(team, role)| Grant { team: team.into(), role, ..Grant::default() });
        User { email: email.into(), grants: grants.collect(), ..User::default() }
    }

    #[test]
    fn an_operator_learns_which_teams_lose_their_only_admin() {
        let users = [
            user("leaving", &[("web", Role::Admin), ("data", Role::Admin), ("ops", Role::Developer)]),
            user("staying", &[("web", Role::Developer), ("data", Role::Admin)]),
        ];

        assert_eq!(teams_managed_only_by("leaving", &users), ["web"]);
    }
}
