//! `flynn team`

use std::io::IsTerminal as _;

use flynn_controller_client::Client;
use flynn_http_client::ClientError;
use flynn_types::access::{Invitation, Team};
use flynn_types::resource::{ResourceType, format_value};
use flynn_types::team::{LoginRule, TeamRules};

use super::quota;
use super::review::{self, Scope};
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
       flynn team remove [--rotate] <team> <email>
       flynn team quota <team> [<name>=<val>...]
       flynn team require <team> <rule>
       flynn team domain [--json] <team>
       flynn team domain add <team> <domain>
       flynn team domain remove <team> <domain>

Manage teams, their members and their quotas

A team owns apps, and a role in the team holds for all of them. `add` also changes a role, and
prints an invitation for a person without an account. `remove` lists what the person has read and
set up, and offers to rotate the passwords of the databases.

`quota` shows or sets `memory`, `jobs`, `databases`, `disk`, `apps`, `routes`, `tcp-ports`,
`services`, `builds` (at once), `build-minutes` (of one build) and `test-messages` (in an hour).
Each takes a value such as 16GB or 20, `none`, or `default`.

`require` hides the team's apps from members who log in without the <rule>: `second-factor` or
`single-sign-on`. The rule `nothing` ends that. `domain add` reserves a domain and all names below
it, so that no other team can add a route there.

Options:
  --role=<role>  viewer, developer or admin; developer by default
  --rotate       rotate the database passwords that the person may know, without asking
  --json         as JSON
";

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let name = arguments.value("<team>").unwrap_or_default();
    let email = arguments.value("<email>").unwrap_or_default();
    match arguments.command()[..] {
        [] => {
            let teams = controller.teams().await?;
            super::mention_unmet_login_rules(&controller).await;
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
            output::print_line(&format!("Removed {email} from the team {name}."))?;
            review::after_removal(&controller, email, Scope::Team(name), arguments).await
        }
        ["quota"] => quota::run(&controller, find(&controller, name).await?, &arguments.values("<name>=<val>")).await,
        ["require"] => require(&controller, name, arguments.value("<rule>").unwrap_or_default()).await,
        ["domain", ..] => domain(&controller, name, arguments).await,
        _ => show(&controller, &find(&controller, name).await?, arguments.has("--json")).await,
    }
}

pub(super) async fn find(controller: &Client, name: &str) -> Result<Team, Failure> {
    match controller.team(name).await {
        Err(err) if err.is_not_found() => {
            Err(Failure::new(format!("you are in no team {name}: `flynn team` lists yours")))
        }
        team => Ok(team?),
    }
}

/// Fails for an unknown team, and for an older cluster.
pub(super) async fn rules(controller: &Client, name: &str) -> Result<TeamRules, Failure> {
    find(controller, name).await?;
    let rules = controller.team_rules(name).await?;
    rules.ok_or_else(|| Failure::outdated_cluster("give a team login rules, domains, tokens or further quotas"))
}

async fn require(controller: &Client, name: &str, text: &str) -> Result<(), Failure> {
    let rule = match text {
        "nothing" => LoginRule::Any,
        "second-factor" => LoginRule::SecondFactor,
        "single-sign-on" => LoginRule::SingleSignOn,
        _ => {
            return Err(Failure::new(format!(
                "there is no rule {text:?}: use second-factor, single-sign-on or nothing"
            )));
        }
    };
    rules(controller, name).await?;
    controller.set_login_rule(name, rule).await?;

    match rule {
        LoginRule::Any => output::print_line(&format!("The team {name} accepts every kind of login.")),
        _ => output::print_line(&format!("The team {name} requires {}.", rule.requirement())),
    }
}

async fn domain(controller: &Client, name: &str, arguments: &Arguments) -> Result<(), Failure> {
    let reserved = rules(controller, name).await?.domains;
    let domain = arguments.value("<domain>").unwrap_or_default();
    match arguments.command()[..] {
        [_, "add"] => {
            controller.reserve_domain(name, domain).await?;
            output::print_line(&format!("Reserved {domain} and the names below it for the team {name}."))
        }
        [_, "remove"] => {
            controller.release_domain(name, domain).await?;
            output::print_line(&format!("{domain} is no longer reserved for the team {name}."))
        }
        _ if arguments.has("--json") => output::print_json(&reserved),
        _ => reserved.iter().try_for_each(|domain| output::print_line(domain)),
    }
}

async fn show(controller: &Client, team: &Team, as_json: bool) -> Result<(), Failure> {
    let rules = controller.team_rules(&team.name).await?;
    if as_json {
        let mut json = serde_json::json!(team);
        if let Some(rules) = rules {
            json["rules"] = serde_json::json!(rules);
        }
        return output::print_json(&json);
    }

    print_teams(std::slice::from_ref(team))?;
    output::print(&format!("\nApps: {}\n\n", team.apps.join(", ")))?;
    super::print_grants(&team.members)?;

    // Scripts expect the members at the end.
    let Some(rules) = rules.filter(|_| std::io::stdout().is_terminal()) else { return Ok(()) };
    let domains = if rules.domains.is_empty() { "none".to_owned() } else { rules.domains.join(", ") };
    output::print(&format!("\nRequires: {}\nDomains: {domains}\n\n", rules.login_rule.requirement()))?;
    quota::print_limits(&rules.limits)
}

pub(super) fn print_teams(teams: &[Team]) -> Result<(), Failure> {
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
