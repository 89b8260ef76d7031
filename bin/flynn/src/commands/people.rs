//! The commands for people, teams, tokens and the audit log.

pub(super) mod access;
pub(super) mod audit;
pub(super) mod logout;
mod quota;
mod review;
pub(super) mod team;
pub(super) mod token;
pub(super) mod user;
pub(super) mod whoami;

use std::sync::atomic::Ordering;

use flynn_controller_client::Client;
use flynn_types::access::{Grant, Role, User};
use flynn_types::team::{LoginRule, UnmetLoginRule};

use crate::context::USES_TOKEN;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::times::{parse_time, utc};
use crate::usage::Arguments;

/// Explains why the apps of a team are missing from a list.
pub(super) async fn mention_unmet_login_rules(controller: &Client) {
    // No rule applies to the cluster's key.
    if !USES_TOKEN.load(Ordering::Relaxed) {
        return;
    }

    // The command has its result already, so a failure here must not spoil it.
    for UnmetLoginRule { team, rule } in controller.unmet_login_rules().await.unwrap_or_default() {
        let remedy = match rule {
            LoginRule::SingleSignOn => "Log in to the dashboard by single sign-on, and run `flynn login` again.",
            LoginRule::SecondFactor | LoginRule::Any => "Turn it on under Account in the dashboard.",
        };
        output::message(&format!(
            "The team {team} requires {}, so its apps are hidden from you. {remedy}",
            rule.requirement()
        ));
    }
}

fn role(arguments: &Arguments) -> Result<Role, Failure> {
    Ok(arguments.value("--role").map_or(Ok(Role::Developer), str::parse)?)
}

fn place(team: &str, app: &str) -> String {
    if app.is_empty() { format!("team {team}") } else { format!("app {app}") }
}

fn roles_of(user: &User) -> String {
    let grants = user.grants.iter().map(|grant| format!("{} of {}", grant.role, place(&grant.team, &grant.app)));
    let roles: Vec<_> = user.is_admin.then(|| "cluster administrator".to_owned()).into_iter().chain(grants).collect();
    if roles.is_empty() { "none".to_owned() } else { roles.join(", ") }
}

fn print_grants(grants: &[Grant]) -> Result<(), Failure> {
    let mut table = Table::with_header(["PERSON", "ROLE", "FOR"]);
    for grant in grants {
        table.row([grant.email.clone(), grant.role.to_string(), place(&grant.team, &grant.app)].map(Cell::from));
    }
    table.print()
}
