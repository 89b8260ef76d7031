//! The encrypted tunnel to the other hosts: a WireGuard device, which has the name and the UDP port of the overlay.
//!
//! The subnets of other hosts are routed into it. Traffic between the hosts' own addresses is too, but only that of the
//! cluster's ports, so that SSH never depends on the tunnel. A connection from a member's address to one of these ports
//! is therefore proof of the member's key: the replies go nowhere else.

mod rules;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::atomic::Ordering;

use flynn_wireguard::Key;
use rtnetlink::LinkWireguard;
use rtnetlink::packet_route::link::InfoKind;
use tracing::info;

use crate::bridge::missing;
use crate::kernel::{Link, Netlink};
use crate::routes::{self, Route};
use crate::{Config, Ipv4Net, KernelError, overlay, proc_sys};

/// Connections from this port bypass the tunnel, and are never trusted. A host needs them to get the secret, even if it
/// has the address of a former member.
pub const JOIN_SOURCE_PORT: u16 = 1112;

/// Another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TunnelPeer {
    pub address: Ipv4Addr,
    /// Where the tunnel's packets go: `address`, or another address of the same machine.
    pub endpoint: Ipv4Addr,
    pub public_key: Key,
    pub subnets: BTreeSet<Ipv4Net>,
}

/// Keeps the device, its peers and its routing in place. They stay when this is dropped.
pub struct Tunnel {
    config: Config,
    netlink: Netlink,
}

impl Tunnel {
    pub fn new(config: Config) -> Result<Self, KernelError> {
        Ok(Self { config, netlink: Netlink::open()? })
    }

    /// Replaces a VXLAN device, and otherwise changes only what differs. Even if it fails, the [`crate::Network`] sends
    /// nothing in the clear from now on.
    pub async fn reconcile(&self, private_key: Key, peers: &[TunnelPeer]) -> Result<(), KernelError> {
        let Self { config, netlink } = self;
        config.encrypted.store(true, Ordering::Release);
        let device = self.ensure_device(&self.describe(private_key, peers)).await?;
        if !device.is_up {
            proc_sys::disable_ipv6(&device.name);
        }
        proc_sys::loosen_reverse_path_filter(&device.name)?;
        let underlay = overlay::underlay(netlink, config).await?;
        overlay::bring_up(netlink, &device, &underlay).await?;
        // A connection that is older than the route would teach the kernel this MTU for the whole address. The tunnel's own
        // packets would then be fragmented.
        let route = Route { gateway: None, source: Some(config.external_ip), locked_mtu: Some(underlay.overlay_mtu) };
        let routes = peers.iter().map(|peer| (peer.address.into(), route)).collect();
        routes::apply(netlink, &device, rules::TABLE, &routes).await?;
        rules::apply(netlink, &config.ports_between_hosts()).await
    }

    /// Returns to VXLAN. Only for a tunnel whose secret no other host has.
    pub async fn abandon(&self) -> Result<(), KernelError> {
        let removed = remove(&self.netlink, &self.config).await;
        self.config.encrypted.store(false, Ordering::Release);
        removed
    }

    fn describe(&self, private_key: Key, peers: &[TunnelPeer]) -> flynn_wireguard::Config {
        let port = self.config.vxlan_port;
        let describe = |peer: &TunnelPeer| {
            let networks = peer.subnets.iter().copied().chain([peer.address.into()]);
            flynn_wireguard::Peer {
                public_key: peer.public_key,
                endpoint: SocketAddrV4::new(peer.endpoint, port),
                networks: networks.map(|network| (network.address(), network.prefix_len())).collect(),
            }
        };
        let peers = peers.iter().map(describe).collect();
        flynn_wireguard::Config { device: self.config.overlay_name.clone(), private_key, port, peers }
    }

    async fn ensure_device(&self, wireguard: &flynn_wireguard::Config) -> Result<Link, KernelError> {
        let (netlink, name) = (&self.netlink, &self.config.overlay_name);
        let in_kernel = match netlink.link(name).await? {
            Some(link) if is_device(&link) => link.kind == Some(InfoKind::Wireguard),
            other => {
                if let Some(vxlan) = other {
                    netlink.delete_link(vxlan.index).await?;
                }
                let in_kernel = match netlink.add_link(name, LinkWireguard::new(name).build()).await {
                    Err(err) if err.is_unsupported() => false,
                    added => added.map(|()| true)?,
                };
                info!(in_kernel, "creating the tunnel to the other hosts");
                in_kernel
            }
        };
        let configured = if in_kernel {
            flynn_wireguard::kernel::configure(wireguard).await
        } else {
            self.config.tunnel_helper.configure(wireguard).await
        };
        configured.map_err(|err| KernelError::new(format!("configure the tunnel {name}"), err))?;
        netlink.link(name).await?.ok_or_else(|| missing(name))
    }
}

pub(crate) fn is_device(link: &Link) -> bool {
    matches!(link.kind, Some(InfoKind::Wireguard | InfoKind::Tun))
}

/// Removes the process, the device and the rules, if they exist.
pub(crate) async fn remove(netlink: &Netlink, config: &Config) -> Result<(), KernelError> {
    if let Some(device) = netlink.link(&config.overlay_name).await?.filter(is_device) {
        config.tunnel_helper.stop().await.map_err(|err| KernelError::new("stop the tunnel's process", err))?;
        netlink.delete_link(device.index).await?;
    }
    rules::remove(netlink).await
}
