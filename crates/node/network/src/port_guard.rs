//! Closes the cluster's own ports to public addresses. It has its own nftables table, because it must hold before the
//! host has a network.

use std::collections::BTreeSet;

use crate::firewall_events::FirewallEvents;
use crate::{Config, Ipv4Net, KernelError, ReconcileError, firewall};

/// Loopback, RFC 1918, and the shared addresses that VPNs use.
const PRIVATE: [&str; 5] = ["127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"];

/// Keeps the table in place.
pub struct PublicAccess {
    config: Config,
    events: FirewallEvents,
    /// The rules that were last written, and nft's listing of them.
    applied: Option<(String, Option<String>)>,
}

impl PublicAccess {
    pub fn new(config: Config) -> Result<Self, KernelError> {
        Ok(Self { config, events: FirewallEvents::listen()?, applied: None })
    }

    /// Whether the table exists, from this daemon or an earlier one.
    pub async fn is_restricted(&self) -> bool {
        firewall::list("ip", &table(&self.config)).await.is_ok_and(|listing| listing.is_some())
    }

    /// Refuses all public addresses but `allowed`. Starts no process unless a rule has changed.
    pub async fn restrict(&mut self, allowed: &BTreeSet<Ipv4Net>) -> Result<(), ReconcileError> {
        let (table, rules) = (table(&self.config), rules(&self.config, allowed));
        let has_changed = self.events.has_changed();
        if let Some((applied, listing)) = self.applied.take()
            && applied == rules
            && (!has_changed || firewall::list("ip", &table).await? == listing)
        {
            self.applied = Some((applied, listing));
            return Ok(());
        }
        let listing = firewall::replace(&table, rules.clone()).await?;
        self.applied = Some((rules, listing));
        Ok(())
    }
}

pub(crate) fn table(config: &Config) -> String {
    format!("{}_public", config.nft_table)
}

fn rules(config: &Config, allowed: &BTreeSet<Ipv4Net>) -> String {
    let Config { bridge_name, vxlan_name, discovery_port, host_port, status_port, vxlan_port, .. } = config;
    let table = table(config);
    // One rule each, because a set may not have overlapping networks.
    let sources = PRIVATE.into_iter().map(str::to_owned).chain(allowed.iter().map(Ipv4Net::to_string));
    let sources: Vec<_> = sources.map(|source| format!("ip saddr {source} return")).collect();
    let sources = sources.join("\n");
    format!(
        r#"add table ip {table}
flush table ip {table}
table ip {table} {{
    chain members {{
        iifname {{ "lo", "{bridge_name}", "{vxlan_name}" }} return
        {sources}
        meta l4proto tcp reject with tcp reset
        drop
    }}
    chain input {{
        type filter hook input priority filter; policy accept;
        tcp dport {{ {discovery_port}, {host_port}, {status_port} }} jump members
        udp dport {vxlan_port} jump members
    }}
}}
"#
    )
}
