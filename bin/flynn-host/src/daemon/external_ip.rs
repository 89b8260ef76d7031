//! Chooses the address at which other hosts reach this one.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket};
use std::time::Duration;

use anyhow::Context as _;

use super::options::DISCOVERD_PORT;
use super::options::{self, Options};

/// Kernel's table of IPv4 routes.
const ROUTES: &str = "/proc/net/route";
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns `--external-ip`, else the `recorded` address or its interface's. A new host takes the one that its peers reach. Blocks.
pub(super) fn choose(options: &Options, recorded: Option<(Ipv4Addr, Option<&str>)>) -> anyhow::Result<Ipv4Addr> {
    if let Some(ip) = options.external_ip {
        return Ok(ip);
    }
    match recorded {
        Some((ip, _)) if device_of(ip).is_some() => Ok(ip),
        // DHCP has changed the address, or has not answered yet. Another network may be closed to the peers.
        Some((_, Some(device))) if nix::net::if_::if_nametoindex(device).is_ok() => address_of(device),
        None if !options.has_run() => towards(&options::peer_ips(&options.peer_ips)?).map_or_else(of_default_route, Ok),
        _ => of_default_route(),
    }
}

/// Returns the interface that has an address.
pub(super) fn device_of(ip: Ipv4Addr) -> Option<String> {
    addresses().find(|(_, own)| *own == ip).map(|(device, _)| device)
}

/// Returns this host's address among the peers, or else a private one at which a peer responds.
fn towards(peers: &[IpAddr]) -> Option<Ipv4Addr> {
    let listed = addresses().map(|(_, ip)| ip).find(|ip| peers.contains(&IpAddr::V4(*ip)));
    listed.or_else(|| peers.iter().find_map(|peer| private_source(*peer).filter(|_| responds(*peer))))
}

fn private_source(peer: IpAddr) -> Option<Ipv4Addr> {
    // Connecting a UDP socket only looks up the route.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((peer, DISCOVERD_PORT)).ok()?;
    let IpAddr::V4(source) = socket.local_addr().ok()?.ip() else { return None };
    source.is_private().then_some(source)
}

/// A refusal is a response too: the peer's daemon may start later.
pub(super) fn responds(peer: IpAddr) -> bool {
    let IpAddr::V4(peer) = peer else { return false };
    let connect = async move {
        let connection =
            flynn_membership::connect_as_stranger(Ipv4Addr::UNSPECIFIED, SocketAddrV4::new(peer, DISCOVERD_PORT));
        let connection = tokio::time::timeout(PEER_TIMEOUT, connection).await;
        connection.is_ok_and(|result| result.err().is_none_or(|err| err.kind() == ErrorKind::ConnectionRefused))
    };
    // Callers may be in a runtime or not.
    let probe = || tokio::runtime::Builder::new_current_thread().enable_all().build().map(|it| it.block_on(connect));
    std::thread::spawn(probe).join().is_ok_and(|responded| responded.unwrap_or(false))
}

/// Returns the global unicast addresses with their interfaces.
fn addresses() -> impl Iterator<Item = (String, Ipv4Addr)> {
    let entries = nix::ifaddrs::getifaddrs().into_iter().flatten();
    entries
        .filter_map(|entry| Some((entry.interface_name, entry.address?.as_sockaddr_in()?.ip())))
        .filter(|(_, ip)| !ip.is_loopback() && !ip.is_link_local() && !ip.is_multicast() && !ip.is_unspecified())
}

fn address_of(interface: &str) -> anyhow::Result<Ipv4Addr> {
    let address = addresses().find(|(device, _)| device == interface).map(|(_, ip)| ip);
    address.with_context(|| format!("interface {interface} has no IPv4 address: set --external-ip"))
}

fn of_default_route() -> anyhow::Result<Ipv4Addr> {
    let routes = std::fs::read_to_string(ROUTES).with_context(|| format!("read {ROUTES}"))?;
    address_of(default_interface(&routes).context("there is no IPv4 default route: set --external-ip")?)
}

/// The interface of the route to 0.0.0.0/0 with the least metric.
fn default_interface(routes: &str) -> Option<&str> {
    let defaults = routes.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [interface, destination, _, _, _, _, metric, mask, ..] = fields[..] else { return None };
        (destination == "00000000" && mask == "00000000")
            .then(|| (metric.parse::<u32>().unwrap_or(u32::MAX), interface))
    });
    defaults.min_by_key(|(metric, _)| *metric).map(|(_, interface)| interface)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_with_the_least_metric_counts() {
        let head = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n";
        let text = format!(
            "{head}eth0\t0000000A\t00000000\t0001\t0\t0\t0\t000000FF\t0\t0\t0\n\
             wlan0\t00000000\t0100000A\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
             eth0\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n"
        );
        assert_eq!(default_interface(&text), Some("eth0"));
        assert_eq!(default_interface(head), None);
    }
}
