//! Our nftables table: masquerading of outbound traffic, forwarding, and access to the platform's APIs.

use std::fmt::Display;
use std::io;
use std::process::{Output, Stdio};

use flynn_types::network::{ROUTER_ADDRESS, ROUTER_GROUP, ROUTER_TTL};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::{Access, Config, Lease, access};

/// Marks what a component sends through the tunnel to the APIs of a host, which must see its address. The postrouting hook
/// cannot match MAC addresses.
const COMPONENT_MARK: u32 = 0x11;
const DNS_PORT: u16 = 53;

#[derive(Debug, thiserror::Error)]
pub enum FirewallError {
    #[error("run nft (package nftables)")]
    Run(#[source] io::Error),
    #[error("set up the firewall table {table}: nft says: {message}")]
    Refused { table: String, message: String },
}

/// Returns a script that creates or replaces the table atomically.
pub(crate) fn rules(config: &Config, lease: &Lease) -> String {
    let Config { nft_table: table, bridge_name: bridge, overlay_name: overlay, discovery_port, host_port, .. } = config;
    let network = lease.network;
    let platform = access::chain(config, lease);
    let router = router_chain(config, lease);
    let from_component = Access::Component.matches();
    let subnets: Vec<_> = lease.subnets().map(|subnet| subnet.to_string()).collect();
    let subnets = subnets.join(", ");
    // A job that reached the overlay's port could send packets with any source address.
    let guarded = format!(
        r#"iifname "{bridge}" tcp dport {{ {discovery_port}, {host_port} }} jump platform
        iifname "{bridge}" udp dport {overlay_port} jump platform"#,
        overlay_port = lease.vxlan_port,
    );
    // Traffic between containers is not masqueraded, so services see their callers' addresses. TCP segments are clamped
    // to the overlay's MTU (maxseg), even if a peer's underlay has a larger one. This host routes between its own
    // subnets; an ICMP redirect would let that traffic bypass connection tracking. A router could listen on the daemon's ports,
    // but may not respond there.
    format!(
        r#"add table ip {table}
flush table ip {table}
table ip {table} {{
{platform}
{router}
    chain input {{
        type filter hook input priority filter; policy accept;
        {guarded}
    }}
    chain output {{
        type filter hook output priority filter; policy accept;
        oifname "{bridge}" icmp type redirect drop
        oifname "{bridge}" meta l4proto {{ tcp, udp }} th sport {DNS_PORT} meta skgid {ROUTER_GROUP} drop
        tcp sport {{ {discovery_port}, {host_port} }} meta skgid {ROUTER_GROUP} drop
        tcp flags & (syn | ack) == syn meta skgid {ROUTER_GROUP} jump router
    }}
    chain postrouting {{
        type nat hook postrouting priority srcnat; policy accept;
        oifname "lo" tcp dport {discovery_port} meta skgid {ROUTER_GROUP} snat to {ROUTER_ADDRESS}
        oifname "{overlay}" meta mark {COMPONENT_MARK} return
        ip saddr {{ {subnets} }} ip daddr != {network} oifname != "{bridge}" masquerade
    }}
    chain forward {{
        type filter hook forward priority filter; policy accept;
        {guarded}
        oifname "{overlay}" tcp dport {{ {discovery_port}, {host_port} }} {from_component} meta mark set {COMPONENT_MARK}
        oifname "{overlay}" tcp flags syn tcp option maxseg size set rt mtu
        iifname "{bridge}" accept
        iifname "{overlay}" oifname "{bridge}" accept
        oifname "{bridge}" ct state established,related accept
    }}
}}
"#
    )
}

/// Returns the chain for the connections that a router opens. They have the host's addresses, and would otherwise have its rights.
///
/// Internal APIs in containers ignore a short time to live. Of the hosts' APIs, the router reaches only its own host's discovery,
/// which recognises it by a translated address. The first two addresses of each subnet are a host's.
fn router_chain(config: &Config, lease: &Lease) -> String {
    let Config { discovery_port, host_port, .. } = config;
    let (network, host_mask) = (lease.network, lease.subnet.host_mask());
    format!(
        r#"    chain router {{
        ip daddr {network} ip daddr & {host_mask} > 0.0.0.1 ip ttl set {ROUTER_TTL} return
        tcp dport {host_port} reject with tcp reset
        tcp dport {discovery_port} oifname != "lo" reject with tcp reset
    }}"#
    )
}

pub(crate) fn join(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Declares a named set, which unlike an anonymous one may be empty.
pub(crate) fn set(name: &str, kind: &str, items: impl IntoIterator<Item = impl Display>) -> String {
    let items = join(items);
    let elements = if items.is_empty() { String::new() } else { format!("elements = {{ {items} }};") };
    format!("set {name} {{ type {kind}; {elements} }}")
}

/// Returns the table as nft lists it, or `None` if it does not exist.
pub(crate) async fn list(family: &str, table: &str) -> Result<Option<String>, FirewallError> {
    let output = nft(&["-s", "list", "table", family, table], None).await?;
    Ok(output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned()))
}

/// Replaces the table and returns its listing, for later comparison with [`list`].
pub(crate) async fn apply(config: &Config, lease: &Lease) -> Result<Option<String>, FirewallError> {
    replace(&config.nft_table, rules(config, lease)).await
}

/// Runs a script that replaces `table`, and returns the table's listing.
pub(crate) async fn replace(table: &str, script: String) -> Result<Option<String>, FirewallError> {
    run(table, script).await?;
    list("ip", table).await
}

/// Runs a script that changes `table`, as one transaction.
pub(crate) async fn run(table: &str, script: String) -> Result<(), FirewallError> {
    check_status(table, &nft(&["-f", "-"], Some(script)).await?)
}

/// Removes the table if it exists.
pub(crate) async fn remove(table: &str) -> Result<(), FirewallError> {
    run(table, format!("add table ip {table}\ndelete table ip {table}\n")).await
}

fn check_status(table: &str, output: &Output) -> Result<(), FirewallError> {
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(FirewallError::Refused { table: table.to_owned(), message })
}

/// Returns other programs' forward chains with a drop policy, such as container engines create. Our accept rules cannot
/// override them, because a drop in any chain is final.
pub(crate) async fn foreign_drops(own_table: &str) -> Result<Vec<String>, FirewallError> {
    let output = nft(&["-j", "list", "chains"], None).await?;
    Ok(drops_in(&output.stdout, own_table))
}

fn drops_in(json: &[u8], own_table: &str) -> Vec<String> {
    let listing: serde_json::Value = serde_json::from_slice(json).unwrap_or_default();
    let chains = listing["nftables"].as_array().into_iter().flatten().filter_map(|item| item.get("chain"));
    chains
        .filter(|chain| chain["hook"] == "forward" && chain["policy"] == "drop" && chain["table"] != own_table)
        .filter(|chain| matches!(chain["family"].as_str(), Some("ip" | "inet")))
        .map(|chain| {
            let text = |field: &str| chain[field].as_str().unwrap_or_default().to_owned();
            format!("{} {} {}", text("family"), text("table"), text("name"))
        })
        .collect()
}

async fn nft(arguments: &[&str], input: Option<String>) -> Result<Output, FirewallError> {
    let mut child = Command::new("nft")
        .args(arguments)
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(FirewallError::Run)?;
    if let (Some(input), Some(mut stdin)) = (input, child.stdin.take()) {
        // If nft exits early, its output has the reason.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    child.wait_with_output().await.map_err(FirewallError::Run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dropping_forward_chains_of_others_are_reported() {
        let json = br#"{"nftables": [{"metainfo": {"version": "1.0.6"}},
            {"chain": {"family": "ip", "table": "filter", "name": "FORWARD", "hook": "forward", "policy": "drop"}},
            {"chain": {"family": "ip", "table": "filter", "name": "INPUT", "hook": "input", "policy": "drop"}},
            {"chain": {"family": "ip6", "table": "filter", "name": "FORWARD", "hook": "forward", "policy": "drop"}},
            {"chain": {"family": "inet", "table": "x", "name": "fwd", "hook": "forward", "policy": "accept"}},
            {"chain": {"family": "ip", "table": "flynn", "name": "forward", "hook": "forward", "policy": "drop"}}]}"#;
        assert_eq!(drops_in(json, "flynn"), ["ip filter FORWARD"]);
        assert!(drops_in(b"nonsense", "flynn").is_empty());
    }
}
