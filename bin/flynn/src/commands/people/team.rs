//! `flynn team`

use flynn_controller_client::Client;
use flynn_http_client::ClientError;
use flynn_types::access::{Amounts, Invitation, Team};
use flynn_types::resource::{ResourceType, format_value, parse_value};

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str = "usage: flynn team [--json]
       flynn team show [--json] <team>
       flynn team create <team>
       flynn team delete <team>
       flynn team add [--role <role>] <team> <email>
       flynn team remove <team> <email>
       flynn team quota <team> <name>=<val>...

Manage teams, their members and their quotas

A team owns apps, and a role in the team holds for all of them. `add` also changes a role, and
prints an invitation for a person without an account. `quota` sets `memory`, `jobs` and
`databases`, each to a value such as 16GB or 20, or to `none`.

Options:
  --role=<role>  viewer, developer or admin; developer by default
  --json         as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let name = arguments.value("<team>").unwrap_or_default();
    let email = arguments.value("<email>").unwrap_or_default();
    match arguments.command()[..] {
        [] => {
            let teams = controller.teams().await?;
            if arguments.has("--json") { output::print_json(&teams) } else { print_teams(&teams) }
        }
        ["create"] => {
            controller.create_team(name).await?;
            output::print_line(&format!("Created the team {name}."))
        }
        ["delete"] => {
            controller.delete_team(&find(&controller, name).await?.name).await?;
            output::print_line(&format!("Deleted the team {name}."))
        }
        ["add"] => {
            let role = super::role(arguments)?;
            let added = controller.set_team_role(name, email, Some(role)).await;
            if added.as_ref().is_err_and(ClientError::is_not_found) {
                let new = Invitation { email: email.to_owned(), team: name.to_owned(), ..Invitation::default() };
                return super::user::invite(&controller, new, arguments).await;
            }
            added?;
            output::print_line(&format!("{email} now has the role {role} in the team {name}."))
        }
        ["remove"] => {
            controller.set_team_role(&find(&controller, name).await?.name, email, None).await?;
            output::print_line(&format!("Removed {email} from the team {name}."))
        }
        ["quota"] => {
            let mut team = find(&controller, name).await?;
            for setting in arguments.values("<name>=<val>") {
                set_limit(&mut team.quota, setting)?;
            }
            controller.set_quota(name, &team.quota).await?;
            print_teams(&[team])
        }
        _ => show(&find(&controller, name).await?, arguments.has("--json")),
    }
}

async fn find(controller: &Client, name: &str) -> Result<Team, Failure> {
    match controller.team(name).await {
        Err(err) if err.is_not_found() => {
            Err(Failure::new(format!("you are in no team {name}: `flynn team` lists yours")))
        }
        team => Ok(team?),
    }
}

fn set_limit(quota: &mut Amounts, setting: &str) -> Result<(), Failure> {
    let (name, text) = setting.split_once('=').unwrap_or_default();
    let count = text.parse::<u32>().ok().map(i64::from);
    let (limit, value) = match name {
        // A smaller amount has lost its unit.
        "memory" => {
            (&mut quota.memory_bytes, parse_value(ResourceType::Memory, text).ok().filter(|bytes| *bytes >= 1 << 20))
        }
        "jobs" => (&mut quota.jobs, count),
        "databases" => (&mut quota.databases, count),
        _ => return Err(Failure::new(format!("{setting:?} is no quota: use memory, jobs or databases"))),
    };
    if value.is_none() && text != "none" {
        return Err(Failure::new(format!(
            "{setting:?} is invalid: use a value as in memory=16GB, jobs=20 or jobs=none"
        )));
    }
    *limit = value;
    Ok(())
}

fn show(team: &Team, as_json: bool) -> Result<(), Failure> {
    if as_json {
        return output::print_json(team);
    }
    print_teams(std::slice::from_ref(team))?;
    output::print(&format!("\nApps: {}\n\n", team.apps.join(", ")))?;
    super::print_grants(&team.members)
}

fn print_teams(teams: &[Team]) -> Result<(), Failure> {
    let mut table = Table::with_header(["TEAM", "MEMBERS", "APPS", "JOBS", "MEMORY", "DATABASES"]);
    for Team { name, quota, usage, members, apps } in teams {
        let cells = [
            name.clone(),
            members.len().to_string(),
            apps.len().to_string(),
            share(usage.jobs, quota.jobs, |count| count.to_string()),
            share(usage.memory_bytes, quota.memory_bytes, |bytes| format_value(ResourceType::Memory, bytes)),
            share(usage.databases, quota.databases, |count| count.to_string()),
        ];
        table.row(cells.map(Cell::from));
    }
    table.print()
}

fn share(used: Option<i64>, limit: Option<i64>, format: fn(i64) -> String) -> String {
    used.into_iter().chain(limit).map(format).collect::<Vec<_>>().join("/")
}
