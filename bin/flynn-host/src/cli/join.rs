//! `flynn-host allow-join` and `flynn-host join-token`.

use std::process::ExitCode;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use flynn_membership::Policy;
use flynn_membership::api::JOIN_TOKEN_PATH;
use flynn_network::Ipv4Net;
use flynn_types::discoverd::MEMBERSHIP_SERVICE;

use super::cluster::{all_hosts, connect, warn};
use super::{Outcome, print};
use crate::daemon::allow_list;

/// Let new hosts join from private networks without a token. Without a network, list them
#[derive(Args)]
pub(super) struct AllowJoin {
    /// Take the networks off the list
    #[arg(long, requires = "networks")]
    remove: bool,
    /// Private IPv4 networks, such as 10.0.0.0/16. Every machine there can take control of the cluster
    #[arg(value_name = "CIDR", value_parser = allow_list::parse_network)]
    networks: Vec<Ipv4Net>,
}

impl AllowJoin {
    pub(super) async fn run(self) -> Outcome {
        let document = connect()?.discoverd.document::<Policy>(MEMBERSHIP_SERVICE);
        let revision = document.read().await.context("ask discoverd")?;
        let (index, mut policy) = revision.map_or_else(Default::default, |it| (it.index, it.value));
        for network in &self.networks {
            if self.remove {
                ensure!(policy.join_networks.remove(network), "{network} is not on the list");
            } else {
                ensure!(allow_list::is_private(*network), "{network} is not private: use flynn-host join-token");
                policy.join_networks.insert(*network);
                policy.confirmed_networks.insert(*network);
            }
        }
        if !self.networks.is_empty() {
            document.compare_and_set(index, policy.clone()).await.context("change the list")?;
        }
        if !policy.has_secret {
            warn(&policy.describe());
        }
        let lines: String = policy.join_networks.iter().map(|network| format!("{network}\n")).collect();
        print(if lines.is_empty() { "No network is listed.\n" } else { &lines });
        Ok(ExitCode::SUCCESS)
    }
}

/// Prints only the token to stdout, for scripts.
pub(super) async fn print_token() -> Outcome {
    let cluster = connect()?;
    let mut last_error = String::new();
    for host in all_hosts(&cluster).await? {
        match host.api.send_json::<_, String>(http::Method::POST, JOIN_TOKEN_PATH, &()).await {
            Ok(token) => {
                print(&format!("{token}\n"));
                warn("For 24 hours, it lets a host join: flynn-host init --peer-ips IPLIST --join-token TOKEN");
                return Ok(ExitCode::SUCCESS);
            }
            Err(err) => last_error = format!("host {}: {err}", host.id),
        }
    }
    bail!(last_error)
}
