//! `flynn-host allow`.

use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use flynn_network::Ipv4Net;

use super::{Outcome, print};
use crate::daemon::allow_list;

/// Let public addresses reach this host's ports 1111, 1113 and 5002, and refuse all others. Without an address, list them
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
        let list = allow_list::read()?;
        if list.is_none() && self.addresses.is_empty() {
            print("The ports are open to all addresses.\n");
            return Ok(ExitCode::SUCCESS);
        }
        let mut list = list.unwrap_or_default();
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
        print(&format!("The ports are open to private addresses, members and --peer-ips.\n{lines}"));
        Ok(ExitCode::SUCCESS)
    }
}
