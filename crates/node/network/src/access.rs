//! Controls which containers can reach the platform's APIs. Access to a host's API means root on that host, and
//! discoverd trusts its clients.
//!
//! The firewall classifies containers by the second byte of their MAC address. That byte survives daemon restarts,
//! needs no list, and cannot be changed by a job without the capabilities `NET_ADMIN` and `NET_RAW`.

use std::net::Ipv4Addr;

use crate::{Config, Lease, MacAddr};

/// A container's access to the host API and to discoverd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Both APIs on all hosts. Other hosts see the address of the container's host, and trust it.
    Platform,
    /// Both APIs on all hosts. In the tunnel, other hosts see the container's own address, and allow it little.
    Component,
    /// Only discoverd, at the bridge of the container's own host.
    Discovery,
    /// Like [`Self::Discovery`], but the container has no route out of the containers' network.
    Confined,
    /// Neither.
    Nothing,
}

impl Access {
    /// Second byte of the MAC address. Components share that of the platform, because the firewall of an earlier release
    /// must let them pass after a rollback.
    fn mark(self) -> u8 {
        match self {
            Self::Platform | Self::Component => 1,
            Self::Discovery | Self::Confined => 2,
            Self::Nothing => 3,
        }
    }

    /// A new MAC address for a container. Only those of components have zeros as their third and fourth bytes.
    pub(crate) fn mac(self, ip: Ipv4Addr) -> MacAddr {
        if self == Self::Component {
            // Two containers of a host never share these bytes.
            let [_, _, c, d] = ip.octets();
            return MacAddr([0xfe, self.mark(), 0, 0, c, d]);
        }
        let [a, b, c, d] = rand::random::<[u8; 4]>();
        MacAddr([0xfe, self.mark(), a.max(1), b, c, d])
    }

    /// Returns an nftables expression that matches the MAC addresses of containers with this access. That of
    /// [`Self::Platform`] includes components.
    pub(crate) fn matches(self) -> String {
        let mask = if self == Self::Component { "ff:ff:ff:ff:00:00" } else { "ff:ff:00:00:00:00" };
        format!("ether saddr & {mask} == fe:{:02x}:00:00:00:00", self.mark())
    }
}

/// Returns the chain for packets from this host's containers to the API ports. It covers every destination, because
/// other hosts may have addresses that we do not know. These ports stay open on containers, which never have the first
/// or second address of a subnet.
pub(crate) fn chain(config: &Config, lease: &Lease) -> String {
    let gateway = lease.gateway();
    let network = lease.network;
    let discovery = config.discovery_port;
    let number_in_subnet = lease.subnet.host_mask();
    format!(
        r#"    chain platform {{
        {platform} return
        {apps} ip daddr {gateway} tcp dport {discovery} return
        ip daddr {network} ip daddr & {number_in_subnet} > 0.0.0.1 return
        meta l4proto tcp reject with tcp reset
        drop
    }}
"#,
        platform = Access::Platform.matches(),
        apps = Access::Discovery.matches(),
    )
}
