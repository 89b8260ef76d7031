//! `flynn cluster network`

use std::collections::{BTreeMap, BTreeSet};

use flynn_controller_client::{Client, NetworkRule};

use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{output, prompt};

const ISOLATED: &str = "Apps are isolated: they reach themselves, their databases, the routers and the internet.";
const OPEN: &str = "The network is open: apps reach each other, the hosts and private networks.";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let network = arguments.value("<cidr>").unwrap_or_default();
    let (rule, is_set, message) = match arguments.command()[1..] {
        ["allow"] => (NetworkRule::AllowedNetwork(network), true, format!("All apps may connect to {network}.")),
        ["disallow"] => (NetworkRule::AllowedNetwork(network), false, format!("Removed the rule for {network}.")),
        ["open"] => (NetworkRule::Isolation, false, OPEN.to_owned()),
        ["isolate"] => {
            list_connections(&controller).await?;
            if !arguments.has("--yes") && !prompt::confirm("Isolate the apps?")? {
                output::message("Aborted");
                return Ok(());
            }
            (NetworkRule::Isolation, true, ISOLATED.to_owned())
        }
        _ => return list_rules(&controller, arguments.has("--json")).await,
    };
    controller.set_network_rule(rule, is_set).await?;
    output::message(&message);
    Ok(())
}

/// Opens the network of a cluster whose apps all came from a backup: their links are not in it.
pub(super) async fn open_after_restore(controller: &Client) -> Result<(), Failure> {
    if controller.network_policy().await?.isolated {
        controller.set_network_rule(NetworkRule::Isolation, false).await?;
        output::message(&format!("{OPEN} `flynn cluster network isolate` lists their connections, and closes it."));
    }
    Ok(())
}

async fn names_by_id(controller: &Client) -> Result<BTreeMap<String, String>, Failure> {
    Ok(controller.apps().await?.into_iter().map(|app| (app.id, app.name)).collect())
}

async fn list_rules(controller: &Client, as_json: bool) -> Result<(), Failure> {
    let policy = controller.network_policy().await?;
    if as_json {
        return output::print_json(&policy);
    }
    output::print_line(if policy.isolated { ISOLATED } else { OPEN })?;
    let names = names_by_id(controller).await?;
    let links = policy.links.iter().flat_map(|(app, targets)| targets.iter().map(move |target| (app, target)));
    let links =
        links.filter_map(|(app, target)| Some([names.get(app)?.clone(), format!("app {}", names.get(target)?)]));
    let for_all = |kind: &str, target: &String| ["(all)".to_owned(), format!("{kind} {target}")];
    let rows: BTreeSet<_> = links
        .chain(policy.public_services.iter().map(|service| for_all("service", service)))
        .chain(policy.allowed_networks.iter().map(|network| for_all("network", network)))
        .collect();
    print_table(["APP", "ALSO REACHES"], rows)
}

async fn list_connections(controller: &Client) -> Result<(), Failure> {
    let names = names_by_id(controller).await?;
    let connections = controller.disallowed_connections().await?;
    let rows = connections.into_iter().filter_map(|connection| {
        let app = names.get(&connection.app)?.clone();
        let (target, remedy) = match connection.destination_app.and_then(|id| names.get(&id)) {
            Some(target) => (target.clone(), format!("flynn -a {app} link {target}")),
            None => {
                let remedy = format!("flynn cluster network allow {}", connection.destination.ip());
                (connection.destination.to_string(), remedy)
            }
        };
        Some([app, target, remedy])
    });
    let rows: BTreeSet<_> = rows.collect();
    output::print_line(if rows.is_empty() {
        "No job has a TCP connection that isolation would forbid. Rare connections and UDP are not seen."
    } else {
        "These TCP connections could not be opened again. Rare connections and UDP are not seen."
    })?;
    print_table(["APP", "CONNECTS TO", "TO KEEP THAT"], rows)
}

fn print_table<const N: usize>(header: [&'static str; N], rows: BTreeSet<[String; N]>) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    let mut table = Table::with_header(header);
    rows.into_iter().for_each(|row| table.row(row.map(Cell::from)));
    table.print()
}
