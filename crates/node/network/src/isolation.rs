//! Keeps the jobs of apps away from other apps, from hosts and from private networks.
//!
//! Each host filters what its own jobs send. Packets to containers are filtered in the family `bridge`, the only one that
//! sees them all on a kernel without `br_netfilter`. It has no connection tracking there, so it checks the SYN of TCP, and
//! lets other protocols pass in both directions of a link. It drops instead of refusing: the SYN of a job that is newer
//! than the rules is sent again. All other packets are routed, and filtered in the family `ip`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use flynn_types::network::{PRIVATE_NETWORKS, ROUTER_PORTS};

use crate::firewall::{join, set};
use crate::firewall_events::FirewallEvents;
use crate::{Access, Config, FirewallError, Ipv4Net, KernelError, Lease, firewall};

/// Another program's change may coincide with ours, and then goes unnoticed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Matches the MAC addresses of [`Access::Discovery`] and [`Access::Nothing`].
const FROM_APP: &str = "ether saddr & ff:fe:00:00:00:00 == fe:02:00:00:00:00";

/// The destinations that the jobs of apps on this host may reach, besides DNS, discovery, the routers and the internet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IsolationRules {
    /// The cluster's hosts, whose addresses may be public ones.
    pub hosts: BTreeSet<Ipv4Addr>,
    pub allowed_networks: BTreeSet<Ipv4Net>,
    /// The instances of the services for all apps.
    pub services: BTreeSet<SocketAddrV4>,
    /// The jobs that builds report to.
    pub receivers: BTreeSet<Ipv4Addr>,
    /// The proxies and mirrors of builds.
    pub build_endpoints: BTreeSet<SocketAddrV4>,
    pub apps: Vec<AppRules>,
}

/// The rules of one app.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppRules {
    /// Its jobs on this host.
    pub sources: BTreeSet<Ipv4Addr>,
    pub destinations: BTreeSet<Ipv4Addr>,
    /// The jobs of the apps that are linked to it.
    pub callers: BTreeSet<Ipv4Addr>,
    /// The servers of the database instances in which it has a resource.
    pub databases: BTreeSet<SocketAddrV4>,
}

/// Keeps the tables in place.
pub struct Isolation {
    config: Config,
    events: FirewallEvents,
    /// The last script, which is empty after a removal, and when it ran.
    applied: Option<(String, Instant)>,
}

impl Isolation {
    pub fn new(config: Config) -> Result<Self, KernelError> {
        Ok(Self { config, events: FirewallEvents::listen()?, applied: None })
    }

    /// Replaces the tables, or removes them for `None`. Starts no process unless that is needed.
    pub async fn apply(&mut self, lease: &Lease, rules: Option<&IsolationRules>) -> Result<(), FirewallError> {
        let script = rules.map(|rules| script(&self.config, lease, rules)).unwrap_or_default();
        let may_be_damaged = |at: &Instant| self.events.has_changed() || at.elapsed() > REFRESH_INTERVAL;
        if self.applied.as_ref().is_some_and(|(last, at)| *last == script && (rules.is_none() || !may_be_damaged(at))) {
            return Ok(());
        }
        self.applied = None;
        match rules {
            Some(_) => firewall::run(&table(&self.config), script.clone()).await?,
            None => remove(&self.config).await?,
        }
        self.events.has_changed(); // discards the events of this change
        self.applied = Some((script, Instant::now()));
        Ok(())
    }
}

fn table(config: &Config) -> String {
    format!("{}_isolation", config.nft_table)
}

pub(crate) async fn remove(config: &Config) -> Result<(), FirewallError> {
    let table = table(config);
    match firewall::list("ip", &table).await? {
        Some(_) => firewall::run(&table, deletion(&table)).await,
        None => Ok(()),
    }
}

fn deletion(table: &str) -> String {
    ["ip", "bridge"].map(|family| format!("add table {family} {table}\ndelete table {family} {table}\n")).concat()
}

fn endpoints(name: &str, endpoints: &BTreeSet<SocketAddrV4>) -> String {
    set(name, "ipv4_addr . inet_service", endpoints.iter().map(|it| format!("{} . {}", it.ip(), it.port())))
}

fn script(config: &Config, lease: &Lease, rules: &IsolationRules) -> String {
    let table = table(config);
    let (routed, bridged) = (routed(config, lease, rules), bridged(lease, rules));
    format!("{}table ip {table} {{\n{routed}}}\ntable bridge {table} {{\n{bridged}}}\n", deletion(&table))
}

/// Matches the addresses of hosts in the containers' network: the first two of each subnet.
fn to_host(lease: &Lease) -> String {
    format!("ip daddr {} ip daddr & {} <= 0.0.0.1", lease.network, lease.subnet.host_mask())
}

fn routed(config: &Config, lease: &Lease, rules: &IsolationRules) -> String {
    let Config { bridge_name: bridge, overlay_name: overlay, discovery_port, .. } = config;
    let (network, gateway, to_host) = (lease.network, lease.gateway(), to_host(lease));
    let hosts = set("hosts", "ipv4_addr", &rules.hosts);
    let allowed = set("allowed", "ipv4_addr; flags interval; auto-merge", &rules.allowed_networks);
    let build_endpoints = endpoints("build_endpoints", &rules.build_endpoints);
    let router_ports = join(ROUTER_PORTS.map(|ports| format!("{}-{}", ports.start(), ports.end())));
    let (private, from_build) = (join(PRIVATE_NETWORKS), Access::Nothing.matches());
    format!(
        r#"{hosts}
{allowed}
{build_endpoints}
chain restricted {{
    ip daddr @allowed accept
    {from_build} ip daddr . tcp dport @build_endpoints accept
    meta l4proto tcp reject with tcp reset
    reject
}}
chain to_host {{
    tcp dport {{ {router_ports} }} accept
    goto restricted
}}
chain input {{
    type filter hook input priority filter; policy accept;
    iifname != "{bridge}" accept
    ct state established,related accept
    ip daddr {gateway} udp dport 53 accept
    ip daddr {gateway} tcp dport {{ 53, {discovery_port} }} accept
    {FROM_APP} goto to_host
}}
chain from_app {{
    ip daddr @hosts goto to_host
    {to_host} goto to_host
    ip daddr {network} accept
    ip daddr {{ {private} }} goto restricted
}}
chain forward {{
    type filter hook forward priority filter; policy accept;
    ct state established,related accept
    iifname "{bridge}" {FROM_APP} goto from_app
    oifname "{bridge}" iifname != {{ "{bridge}", "{overlay}" }} ip saddr != @allowed drop
}}
"#
    )
}

fn bridged(lease: &Lease, rules: &IsolationRules) -> String {
    let (network, subnets, to_host) = (lease.network, join(lease.subnets()), to_host(lease));
    let (services, receivers) =
        (endpoints("services", &rules.services), set("receivers", "ipv4_addr", &rules.receivers));
    let from_build = Access::Nothing.matches();
    let (mut chains, mut jumps) = (String::new(), Vec::new());
    for (number, app) in rules.apps.iter().enumerate() {
        let destinations = set(&format!("destinations_{number}"), "ipv4_addr", &app.destinations);
        let callers = set(&format!("callers_{number}"), "ipv4_addr", &app.callers);
        let databases = endpoints(&format!("databases_{number}"), &app.databases);
        let accepted = format!(
            "ip daddr @destinations_{number} accept; ip protocol != tcp ip daddr @callers_{number} accept; \
             ip daddr . tcp dport @databases_{number} accept"
        );
        let _ = writeln!(chains, "{destinations}\n{callers}\n{databases}\nchain app_{number} {{ {accepted}; }}"); // cannot fail
        jumps.extend(app.sources.iter().map(|source| format!("{source} : jump app_{number}")));
    }
    let by_app = if jumps.is_empty() { String::new() } else { format!("ip saddr vmap {{ {} }}", join(jumps)) };
    // A fragment after the first has no ports, and is useless without the first.
    format!(
        r#"{services}
{receivers}
{chains}chain from_app {{
    ether daddr & 01:00:00:00:00:00 == 01:00:00:00:00:00 drop
    ip daddr != {network} accept
    ip frag-off & 0x1fff != 0 accept
    tcp flags & (syn | ack) != syn accept
    {to_host} accept
    ip daddr . tcp dport @services accept
    ip daddr . udp dport @services accept
    ip saddr . udp sport @services accept
    {from_build} ip daddr @receivers accept
    {by_app}
    drop
}}
chain prerouting {{
    type filter hook prerouting priority filter; policy accept;
    {FROM_APP} ip saddr {{ {subnets} }} goto from_app
}}
"#
    )
}
