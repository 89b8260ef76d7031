//! Addresses, the bridge between the hosts, and network partitions.
//!
//! In the hub's namespace each host has a port `h<index>` on the bridge `lan`, and the nftables set `cut` holds the
//! pairs (from port, to port) whose frames are dropped: a partition is one set update, and can be in one direction
//! only. A host with a public address also has a port `p<index>` on the bridge `wan`.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use anyhow::Context as _;

use crate::delay;
use crate::options::NetworkOptions;
use crate::process::ProcessId;

/// Returns the initial address of a host; addresses are consecutive. The hub has the first address of the network.
pub(crate) fn default_address(index: usize) -> anyhow::Result<Ipv4Addr> {
    let last = u8::try_from(index + 11).ok().filter(|last| *last < 255).context("a cluster has at most 243 hosts")?;
    Ok(Ipv4Addr::new(10, 99, 0, last))
}

const DEFAULT_MTU: u32 = 1500;

/// Runs a program in the network namespace of a process, feeding it `input`.
fn run_in(namespace: ProcessId, program: &[&str], input: &str) -> anyhow::Result<()> {
    let mut child = Command::new("nsenter")
        .arg(format!("--net={}", namespace.proc("ns/net").display()))
        .args(program)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("run nsenter")?;
    child.stdin.take().context("nsenter has an input")?.write_all(input.as_bytes()).context("write to nsenter")?;
    let output = child.wait_with_output().context("wait for nsenter")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{} with {input:?}: {}", program.join(" "), stderr.trim());
    Ok(())
}

fn ip(namespace: ProcessId, commands: &str) -> anyhow::Result<()> {
    run_in(namespace, &["ip", "-batch", "-"], commands)
}

fn nft(hub: ProcessId, commands: &str) -> anyhow::Result<()> {
    run_in(hub, &["nft", "-f", "-"], commands)
}

/// One of the two networks.
struct Segment {
    bridge: &'static str,
    /// Starts the names of the bridge's ports.
    prefix: char,
    /// The interface in the hosts.
    device: &'static str,
    gateway: &'static str,
}

const PRIVATE: Segment = Segment { bridge: "lan", prefix: 'h', device: "eth0", gateway: "10.99.0.1" };
const PUBLIC: Segment = Segment { bridge: "wan", prefix: 'p', device: "eth1", gateway: "203.0.113.1" };

impl Segment {
    fn port(&self, index: usize) -> String {
        format!("{}{index}", self.prefix)
    }

    fn create_bridge(&self, hub: ProcessId) -> anyhow::Result<()> {
        let Self { bridge, gateway, .. } = self;
        ip(hub, &format!("link add {bridge} type bridge\naddr add {gateway}/24 dev {bridge}\nlink set {bridge} up\n"))
    }
}

pub(crate) fn public_address(index: usize, options: NetworkOptions) -> Option<Ipv4Addr> {
    let [.., last] = default_address(index).ok()?.octets();
    (index < options.public_hosts).then_some(Ipv4Addr::new(203, 0, 113, last))
}

/// Returns the networks of a host. The last one has its default route.
fn segments(index: usize, options: NetworkOptions) -> &'static [Segment] {
    if index < options.public_hosts { &[PRIVATE, PUBLIC] } else { &[PRIVATE] }
}

/// Makes the bridges.
pub(crate) fn set_up_hub(hub: ProcessId, options: NetworkOptions) -> anyhow::Result<()> {
    ip(hub, "link set lo up\n")?;
    PRIVATE.create_bridge(hub)?;
    let partitions = "table bridge partitions {
        set cut { type ifname . ifname; }
        chain loss {}
        chain forward { type filter hook forward priority 0; policy accept; iifname . oifname @cut drop; jump loss; }
    }";
    nft(hub, partitions).context("this kernel lacks nftables for bridges")?;
    if options.public_hosts == 0 {
        return Ok(());
    }

    PUBLIC.create_bridge(hub)?;
    run_in(hub, &["tee", "/proc/sys/net/ipv4/ip_forward"], "1")?;
    // A kernel with br_netfilter shows bridged packets to the family `ip` too, so its rules name both networks.
    let provider = r#"table bridge provider {
        chain sources {
            type filter hook prerouting priority 0;
            iifname "h*" ip saddr != 10.99.0.0/24 drop
            iifname "p*" ip saddr != 203.0.113.0/24 drop
        }
    }
    table ip provider {
        chain outbound { type nat hook postrouting priority srcnat; ip saddr 10.99.0.0/24 ip daddr 203.0.113.0/24 masquerade; }
    }"#;
    nft(hub, provider)
}

/// Masquerades outbound traffic through the hub's interface `tap0`, and forwards inbound `ports` to `host`.
pub(crate) fn open_hub(hub: ProcessId, host: Ipv4Addr, ports: &[u16]) -> anyhow::Result<()> {
    run_in(hub, &["tee", "/proc/sys/net/ipv4/ip_forward"], "1")?;
    let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
    let ports = ports.join(", ");
    nft(
        hub,
        &format!(
            "table ip uplink {{
                chain in {{ type nat hook prerouting priority dstnat; iifname tap0 tcp dport {{ {ports} }} dnat to {host}; }}
                chain out {{ type nat hook postrouting priority srcnat; oifname tap0 masquerade; }}
            }}"
        ),
    )
}

/// Plugs a host into its networks.
pub(crate) fn plug(
    hub: ProcessId,
    index: usize,
    host: ProcessId,
    address: Ipv4Addr,
    options: NetworkOptions,
) -> anyhow::Result<()> {
    // The port of a killed host can outlive its namespace for a while.
    unplug(hub, index, options);

    let addresses = std::iter::once(address).chain(public_address(index, options));
    for (segment, address) in segments(index, options).iter().zip(addresses) {
        let Segment { bridge, device, gateway, .. } = segment;
        let (port, pid) = (segment.port(index), host.pid);
        let mtu = options.mtu.filter(|_| *bridge == PRIVATE.bridge).unwrap_or(DEFAULT_MTU);

        let create = if options.round_trip.is_zero() {
            format!("link add {port} type veth peer name {device} netns {pid}")
        } else {
            let far_end = format!("far-{port}");
            delay::start_relay(hub, &far_end, &port, options.round_trip / 2)?;
            format!("link set {far_end} down\nlink set {far_end} netns {pid} name {device}")
        };
        ip(hub, &format!("{create}\nlink set {port} mtu {mtu} master {bridge} up\n"))
            .context("connect the host to the bridge")?;

        let configure = format!(
            "link set lo up\naddr add {address}/24 brd + dev {device}\nlink set {device} mtu {mtu} up\n\
             route replace default via {gateway}\n"
        );
        ip(host, &configure).context("configure the host's network")?;
    }
    Ok(())
}

/// Takes a host's ports off the bridges. The host itself notices nothing.
pub(crate) fn silence(hub: ProcessId, index: usize, options: NetworkOptions) {
    for segment in segments(index, options) {
        // Fails for a host that is down.
        let _ = ip(hub, &format!("link set {} nomaster\n", segment.port(index)));
    }
}

pub(crate) fn unplug(hub: ProcessId, index: usize, options: NetworkOptions) {
    for segment in segments(index, options) {
        // Fails when the kernel was faster.
        let _ = ip(hub, &format!("link del {}\n", segment.port(index)));
    }
}

pub(crate) fn drop_packets(hub: ProcessId, percent: u8) -> anyhow::Result<()> {
    let mut commands = "flush chain bridge partitions loss\n".to_owned();
    if percent > 0 {
        commands += &format!("add rule bridge partitions loss numgen random mod 100 < {percent} drop\n");
    }
    nft(hub, &commands)
}

pub(crate) fn drop_packets_above(hub: ProcessId, bytes: u32) -> anyhow::Result<()> {
    nft(hub, &format!("add rule bridge partitions loss ip length > {bytes} drop\n"))
}

/// Gives a running host another address.
pub(crate) fn readdress(host: ProcessId, from: Ipv4Addr, to: Ipv4Addr) -> anyhow::Result<()> {
    let commands =
        format!("addr add {to}/24 brd + dev eth0\naddr del {from}/24 dev eth0\nroute replace default via 10.99.0.1\n");
    ip(host, &commands).context("change the host's address")
}

/// Drops the traffic from the first to the second host of each pair.
pub(crate) fn cut(hub: ProcessId, pairs: &[(usize, usize)]) -> anyhow::Result<()> {
    elements(hub, "add", pairs)
}

/// Lets everything through again between these pairs.
pub(crate) fn heal(hub: ProcessId, pairs: &[(usize, usize)]) -> anyhow::Result<()> {
    // An element that is not in the set cannot be deleted, but can be added first.
    elements(hub, "add", pairs)?;
    elements(hub, "delete", pairs)
}

/// Lets everything through again.
pub(crate) fn heal_all(hub: ProcessId) -> anyhow::Result<()> {
    nft(hub, "flush set bridge partitions cut\n")
}

fn elements(hub: ProcessId, verb: &str, pairs: &[(usize, usize)]) -> anyhow::Result<()> {
    if pairs.is_empty() {
        return Ok(());
    }
    let mut ports = Vec::new();
    for segment in [PRIVATE, PUBLIC] {
        ports.extend(pairs.iter().map(|(from, to)| format!("{} . {}", segment.port(*from), segment.port(*to))));
    }
    nft(hub, &format!("{verb} element bridge partitions cut {{ {} }}\n", ports.join(", ")))
}
