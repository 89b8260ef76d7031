//! `flynn-host allow`.

use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use flynn_network::Ipv4Net;

use super::{Outcome, print};
use crate::daemon::allow_list;

/// Let addresses outside of the cluster use this host's ports 1111 and 1113, and so control it. Without one, list them
#[derive(Args)]
pub(super) struct Allow {
    /// Take the addresses off the list
    #[arg(long, requires = "addresses")]
    remove: bool,
    /// IPv4 addresses or networks, such as 203.0.113.0/24
    #[arg(value_name = "ADDRESS", value_parser = allow_list::parse_network)]
    addresses: Vec<Ipv4Net>,
}

impl Allow {
    pub(super) fn run(self) -> Outcome {
        let mut list = allow_list::read()?.unwrap_or_default();
        for address in &self.addresses {
            if self.remove {
                ensure!(list.remove(address), "{address} is not on the list");
            } else {
                list.insert(*address);
            }
        }
        if !self.addresses.is_empty() {
            allow_list::write(&list)?;
        }
        let lines: String = list.iter().map(|network| format!("{network}\n")).collect();
        print(&format!("Once the cluster has a secret, the ports are open only to members and to this list.\n{lines}"));
        Ok(ExitCode::SUCCESS)
    }
}
