//! The further addresses of hosts, such as the private one of a server that has started on its public one.
//!
//! A member's own address names it and decides its key. An *alias* is another address at which that member has answered
//! a request to join. The tunnel's packets go to an alias on this host's private network, if there is one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket};

use flynn_network::Ipv4Net;
use serde::{Deserialize, Serialize};

/// The member of each alias.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Aliases(BTreeMap<Ipv4Addr, Ipv4Addr>);

impl Aliases {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns pairs of an alias and its member.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Ipv4Addr, Ipv4Addr)> + '_ {
        self.0.iter().map(|(alias, member)| (*alias, *member))
    }

    /// Records that `member` has answered at `address`. A member's own address is nobody's alias.
    pub(crate) fn record(&mut self, address: Ipv4Addr, member: Ipv4Addr) {
        self.0.insert(address, member);
        self.0.remove(&member);
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(Ipv4Addr, Ipv4Addr) -> bool) {
        self.0.retain(|alias, member| keep(*alias, *member));
    }

    /// Returns the own address of the member that has this address.
    pub(crate) fn resolve(&self, address: Ipv4Addr) -> Ipv4Addr {
        self.0.get(&address).copied().unwrap_or(address)
    }

    /// Returns the address to which packets for a member go.
    pub(crate) fn endpoint(&self, member: Ipv4Addr, local_network: Option<Ipv4Net>) -> Ipv4Addr {
        let aliases: Vec<_> = self.iter().filter(|(_, owner)| *owner == member).map(|(alias, _)| alias).collect();
        let is_local = |address: &Ipv4Addr| local_network.is_some_and(|network| network.contains(*address));

        let local = std::iter::once(member).chain(aliases.iter().copied()).find(is_local);
        local.or(aliases.first().copied()).unwrap_or(member)
    }
}

/// Returns this machine's private addresses. They are read each time, because a server often gets its private network only
/// when its cluster grows.
pub(crate) fn private_addresses() -> BTreeSet<Ipv4Addr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let addresses = interfaces.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()));
    addresses.filter(Ipv4Addr::is_private).collect()
}

/// Returns the address from which this machine sends to `destination`, outside of the tunnel.
pub fn source_towards(destination: Ipv4Addr) -> Option<Ipv4Addr> {
    // Connecting a UDP socket only looks up the route.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(SocketAddrV4::new(destination, 1)).ok()?;
    let IpAddr::V4(source) = socket.local_addr().ok()?.ip() else { return None };
    Some(source)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    #[test]
    fn packets_take_the_private_network_where_there_is_one() {
        let local_network = Some("10.0.0.0/24".parse().unwrap());
        for (member, answered_at, expected) in [
            ("203.0.113.1", "203.0.113.1", "203.0.113.1"),
            ("203.0.113.1", "10.0.0.1", "10.0.0.1"),
            ("203.0.113.1", "1.2.3.4 10.0.0.1", "10.0.0.1"),
            // A cloud translates the public address of a server that has only a private one.
            ("10.0.0.1", "203.0.113.1", "10.0.0.1"),
            ("172.16.0.1", "203.0.113.1", "203.0.113.1"),
        ] {
            let mut aliases = Aliases::default();
            answered_at.split(' ').for_each(|address| aliases.record(ip(address), ip(member)));
            assert_eq!(aliases.endpoint(ip(member), local_network), ip(expected), "{member} at {answered_at}");
        }
    }

    #[test]
    fn a_host_that_moves_to_its_alias_is_found_there() {
        let mut aliases = Aliases::default();
        aliases.record(ip("10.0.0.1"), ip("203.0.113.1"));
        assert_eq!(aliases.resolve(ip("10.0.0.1")), ip("203.0.113.1"));

        aliases.record(ip("203.0.113.1"), ip("10.0.0.1"));
        assert_eq!(aliases.resolve(ip("10.0.0.1")), ip("10.0.0.1"));
    }
}
