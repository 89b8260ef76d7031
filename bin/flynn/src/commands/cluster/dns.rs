//! `flynn cluster dns`

use flynn_controller_client::Client;
use flynn_types::setup::DnsZone;

use crate::context::{self, Context};
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let zone = arguments.value("<zone>").unwrap_or_default();
    match arguments.command()[..] {
        ["dns", "providers"] => list_providers(&controller).await,
        ["dns", "set"] => set(&controller, zone, arguments).await,
        ["dns", "remove"] => {
            controller.delete_dns_zone(zone).await?.ok_or_else(outdated)?;
            output::message(&format!("The cluster has forgotten the keys of {zone}."));
            Ok(())
        }
        _ => list(&controller, arguments.has("--json")).await,
    }
}

fn outdated() -> Failure {
    Failure::outdated_cluster("prove domains by DNS")
}

async fn list(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let zones = controller.dns_zones().await?.ok_or_else(outdated)?;
    if as_json {
        return output::print_json(&zones);
    }

    let mut table = Table::with_header(["ZONE", "PROVIDER", "NAME SERVERS"]);
    for zone in zones {
        table.row([zone.name, zone.provider, zone.name_servers.join(",")].map(Cell::from));
    }
    table.print()
}

async fn list_providers(controller: &Client) -> Result<(), Failure> {
    let mut table = Table::with_header(["PROVIDER", "VARIABLE", "MEANING"]);
    for provider in controller.dns_providers().await?.ok_or_else(outdated)? {
        for setting in provider.settings {
            let default = setting.default.map(|default| format!(" (default: {default})")).unwrap_or_default();
            table.row([provider.name.clone(), setting.name, setting.description + &default].map(Cell::from));
        }
    }
    table.print()
}

/// The keys come from the environment, because other users of this machine can read a command's arguments.
async fn set(controller: &Client, name: &str, arguments: &Arguments) -> Result<(), Failure> {
    let provider = arguments.value("<provider>").unwrap_or_default();
    let mut zone = DnsZone { name: name.to_owned(), provider: provider.to_owned(), ..DnsZone::default() };
    zone.name_servers
        .extend(arguments.value("--name-servers").iter().flat_map(|list| list.split(',')).map(str::to_owned));

    let providers = controller.dns_providers().await?.ok_or_else(outdated)?;
    for setting in providers.into_iter().filter(|it| it.name == provider).flat_map(|it| it.settings) {
        match context::variable(&setting.name) {
            Some(value) => drop(zone.env.insert(setting.name, value)),
            None if setting.default.is_some() => {}
            None => {
                let text = format!("set the environment variable {}: {}", setting.name, setting.description);
                return Err(Failure::new(text).hint("`flynn cluster dns providers` lists all variables"));
            }
        }
    }

    controller.set_dns_zone(&zone).await?.ok_or_else(outdated)?;
    output::message(&format!("The cluster has written a test record in {name}, and can now prove names there by DNS."));
    Ok(())
}
