//! `flynn team quota`

use flynn_controller_client::Client;
use flynn_types::access::{Amounts, Team};
use flynn_types::resource::{ResourceType, parse_value};
use flynn_types::team::{LimitUsage, TeamLimit};

use super::team::{print_teams, rules};
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    Amount(i64),
    Unlimited,
    Default,
}

impl Setting {
    fn parse(name: &str, text: &str) -> Result<Self, Failure> {
        let amount = match (name, text) {
            (_, "none") => return Ok(Self::Unlimited),
            (_, "default") => return Ok(Self::Default),
            // A smaller amount has lost its unit.
            ("memory" | "disk", _) => parse_value(ResourceType::Memory, text).ok().filter(|bytes| *bytes >= 1 << 20),
            _ => text.parse::<u32>().ok().map(i64::from),
        };
        amount.map(Self::Amount).ok_or_else(|| {
            let setting = format!("{name}={text}");
            Failure::new(format!("{setting:?} is invalid: use a value as in memory=16GB, jobs=20 or jobs=none"))
        })
    }

    fn amount(self) -> Option<i64> {
        if let Self::Amount(amount) = self { Some(amount) } else { None }
    }
}

/// Prints the tables that the settings concern, or both if there are no settings.
pub(super) async fn run(controller: &Client, mut team: Team, settings: &[&str]) -> Result<(), Failure> {
    // A mistake in the last setting must not leave the earlier ones behind.
    let mut limits = Vec::new();
    for setting in settings {
        let (name, text) = setting.split_once('=').unwrap_or_default();
        if let Some(amount) = amount_of(&mut team.quota, name) {
            *amount = Setting::parse(name, text)?.amount();
        } else if let Ok(limit) = name.parse::<TeamLimit>() {
            limits.push((limit, Setting::parse(name, text)?));
        } else {
            let others: Vec<_> = TeamLimit::ALL.iter().map(ToString::to_string).collect();
            let names = format!("memory, jobs, databases, {}", others.join(", "));
            return Err(Failure::new(format!("{setting:?} is no quota: use one of {names}")));
        }
    }

    if !limits.is_empty() {
        // Fails for an older cluster.
        rules(controller, &team.name).await?;
    }
    for &(limit, setting) in &limits {
        match setting {
            Setting::Default => controller.reset_team_limit(&team.name, limit).await?,
            _ => controller.set_team_limit(&team.name, limit, setting.amount()).await?,
        }
    }
    let has_new_amounts = settings.len() > limits.len();
    if has_new_amounts {
        controller.set_quota(&team.name, &team.quota).await?;
    }

    let shows_amounts = has_new_amounts || settings.is_empty();
    if shows_amounts {
        print_teams(std::slice::from_ref(&team))?;
    }
    if (settings.is_empty() || !limits.is_empty())
        && let Some(rules) = controller.team_rules(&team.name).await?
    {
        if shows_amounts {
            output::print("\n")?;
        }
        print_limits(&rules.limits)?;
    }
    Ok(())
}

/// These three have no limit by default.
fn amount_of<'a>(quota: &'a mut Amounts, name: &str) -> Option<&'a mut Option<i64>> {
    match name {
        "memory" => Some(&mut quota.memory_bytes),
        "jobs" => Some(&mut quota.jobs),
        "databases" => Some(&mut quota.databases),
        _ => None,
    }
}

pub(super) fn print_limits(limits: &[LimitUsage]) -> Result<(), Failure> {
    let mut table = Table::with_header(["QUOTA", "USED", "LIMIT"]);
    for &LimitUsage { name, limit, is_default, used } in limits {
        let used = used.map_or("-".to_owned(), |amount| name.format(amount));
        let limit = limit.map_or("none".to_owned(), |amount| name.format(amount));
        let origin = if is_default { " (default)" } else { "" };
        table.row([name.to_string(), used, format!("{limit}{origin}")].map(Cell::from));
    }
    table.print()
}
