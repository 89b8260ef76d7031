//! Closes the cluster's own ports to strangers. It has its own nftables table, because it must hold before the host has
//! a network.

use std::collections::BTreeSet;

use crate::firewall::{join, set};
use crate::firewall_events::FirewallEvents;
use crate::{Config, Ipv4Net, JOIN_SOURCE_PORT, KernelError, ReconcileError, firewall};

/// Loopback, RFC 1918, and the shared addresses that VPNs use.
const PRIVATE: [&str; 5] = ["127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"];

/// The addresses that reach the ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restriction {
    /// For a cluster without a secret: private addresses, and `allowed`.
    Private { allowed: BTreeSet<Ipv4Net> },
    /// The tunnel, and `allowed`. Discovery stays open for requests to join. `members` has the addresses and subnets of
    /// the other hosts.
    Tunnel { allowed: BTreeSet<Ipv4Net>, members: BTreeSet<Ipv4Net> },
}

/// Keeps the table in place.
pub struct PortGuard {
    config: Config,
    events: FirewallEvents,
    /// The rules that were last written, and nft's listing of them.
    applied: Option<(String, Option<String>)>,
}

impl PortGuard {
    pub fn new(config: Config) -> Result<Self, KernelError> {
        Ok(Self { config, events: FirewallEvents::listen()?, applied: None })
    }

    /// Whether the table exists, from this daemon or an earlier one.
    pub async fn is_restricted(&self) -> bool {
        firewall::list("ip", &table(&self.config)).await.is_ok_and(|listing| listing.is_some())
    }

    /// Starts no process unless a rule has changed.
    pub async fn restrict(&mut self, restriction: &Restriction) -> Result<(), ReconcileError> {
        let (table, rules) = (table(&self.config), rules(&self.config, restriction));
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

fn rules(config: &Config, restriction: &Restriction) -> String {
    let Config { bridge_name, overlay_name, discovery_port, host_port, status_port, vxlan_port, .. } = config;
    let table = table(config);
    let own_devices = format!(r#"{{ "lo", "{bridge_name}", "{overlay_name}" }}"#);
    let (allowed, private, chains): (_, &[&str], _) = match restriction {
        Restriction::Private { allowed } => {
            let input = format!(
                "chain input {{
        type filter hook input priority filter; policy accept;
        tcp dport {{ {discovery_port}, {host_port}, {status_port} }} jump members
        udp dport {vxlan_port} jump members
    }}"
            );
            (allowed, &PRIVATE, input)
        }
        Restriction::Tunnel { allowed, members } => (allowed, &[], tunnel_chains(config, &own_devices, members)),
    };
    // One rule each, because a set may not have overlapping networks.
    let sources = private.iter().map(ToString::to_string).chain(allowed.iter().map(Ipv4Net::to_string));
    let sources: Vec<_> = sources.map(|source| format!("ip saddr {source} return")).collect();
    let sources = sources.join("\n");
    format!(
        r#"add table ip {table}
delete table ip {table}
table ip {table} {{
    chain members {{
        iifname {own_devices} return
        {sources}
        meta l4proto tcp reject with tcp reset
        drop
    }}
    {chains}
}}
"#
    )
}

/// Besides refusing strangers, drops what bypasses the tunnel in a member's name, or because a route is missing.
/// The UDP port needs no rule: WireGuard ignores senders without a key.
fn tunnel_chains(config: &Config, own_devices: &str, members: &BTreeSet<Ipv4Net>) -> String {
    let Config { bridge_name, discovery_port, host_port, status_port, .. } = config;
    let ports = join(config.ports_between_hosts());
    let hosts = set("hosts", "ipv4_addr; flags interval; auto-merge", members);
    let subnets =
        set("subnets", "ipv4_addr; flags interval; auto-merge", members.iter().filter(|it| it.prefix_len() < 32));
    format!(
        r#"{hosts}
    {subnets}
    chain input {{
        type filter hook input priority filter; policy accept;
        tcp sport {JOIN_SOURCE_PORT} tcp dport {discovery_port} accept
        iifname != {own_devices} ip saddr @hosts tcp dport {{ {ports} }} drop
        tcp dport {{ {host_port}, {status_port} }} jump members
    }}
    chain forward {{
        type filter hook forward priority filter; policy accept;
        oifname "{bridge_name}" iifname != {own_devices} ip saddr @hosts ct state new drop
    }}
    chain postrouting {{
        type filter hook postrouting priority filter; policy accept;
        oifname {own_devices} accept
        ip daddr @subnets drop
        tcp sport {JOIN_SOURCE_PORT} accept
        tcp dport {JOIN_SOURCE_PORT} accept
        ip daddr @hosts tcp dport {{ {ports} }} drop
        ip daddr @hosts tcp sport {{ {ports} }} drop
    }}"#
    )
}
