//! The commands for people, teams, tokens and the audit log.

pub(super) mod access;
pub(super) mod audit;
pub(super) mod logout;
pub(super) mod team;
pub(super) mod token;
pub(super) mod user;
pub(super) mod whoami;

use flynn_types::access::{Grant, Role, User};

use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::times::{parse_time, utc};
use crate::usage::Arguments;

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
