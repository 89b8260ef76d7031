//! Chooses the address at which other hosts reach this one.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use anyhow::Context as _;

use super::options::DISCOVERD_PORT;
use super::options::{self, Options};
use super::saved_lease::load_lease;

/// Kernel's table of IPv4 routes.
const ROUTES: &str = "/proc/net/route";
/// The kernel repeats a lost packet after one second, and again after three at the latest.
const PEER_TIMEOUT: Duration = Duration::from_millis(3500);

/// Returns `--external-ip`, else the `recorded` address or its interface's. A new host takes the one that its peers reach. Blocks.
pub(super) fn choose(options: &Options, recorded: Option<(Ipv4Addr, Option<&str>)>) -> anyhow::Result<Ipv4Addr> {
    if let Some(ip) = options.external_ip {
        return Ok(ip);
    }
    // An earlier start may have lacked the token, and so could not ask for the cluster's private network.
    let is_joining = options.join_token.is_some() && !flynn_membership::has_secret(&options.state_dir());
    if is_joining
        && recorded.is_some()
        && load_lease(options).is_none()
        && let Some(ip) = towards(options)?
    {
        return Ok(ip);
    }

    match recorded {
        Some((ip, _)) if device_of(ip).is_some() => Ok(ip),
        // DHCP has changed the address, or has not answered yet. Another network may be closed to the peers.
        Some((_, Some(device))) if nix::net::if_::if_nametoindex(device).is_ok() => address_of(device),
        None if !options.has_run() => towards(options)?.map_or_else(of_default_route, Ok),
        _ => of_default_route(),
    }
}

/// Returns the interface that has an address.
pub(super) fn device_of(ip: Ipv4Addr) -> Option<String> {
    addresses().find(|(_, own)| *own == ip).map(|(device, _)| device)
}

/// Returns this host's address among the peers, or else one on a private network that it shares with a peer.
fn towards(options: &Options) -> anyhow::Result<Option<Ipv4Addr>> {
    let ipv4 = |peer| if let IpAddr::V4(ip) = peer { Some(ip) } else { None };
    let peers: Vec<_> = options::peer_ips(&options.peer_ips)?.into_iter().filter_map(ipv4).collect();
    if let Some((_, listed)) = addresses().find(|(_, own)| peers.contains(own)) {
        return Ok(Some(listed));
    }

    for peer in &peers {
        let source = flynn_membership::source_towards(*peer).filter(Ipv4Addr::is_private);
        if source.is_some() && responds((*peer).into()) {
            return Ok(source);
        }
    }

    // The operator has named a public address, but its server may have a private one too.
    for peer in peers.into_iter().filter(|peer| !peer.is_private()) {
        let member = SocketAddrV4::new(peer, DISCOVERD_PORT);
        if let Some(own) = block_on(flynn_membership::own_address_beside(member, options.join_token.clone())).flatten()
        {
            return Ok(Some(own));
        }
    }
    Ok(None)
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
    block_on(connect).unwrap_or(false)
}

/// Uses a thread of its own, because callers may be in a runtime or not.
fn block_on<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let run =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().map(|runtime| runtime.block_on(work));
    std::thread::spawn(run).join().ok()?.ok()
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
