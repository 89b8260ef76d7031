//! The overlay between hosts: a route to each other host's subnet. Through the tunnel, that is all. Without it, there is a
//! VXLAN device, with a neighbour and a forwarding entry for each host.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use nix::errno::Errno;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVxlan};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::{LinkVxlan, NeighbourMessageBuilder};

use crate::bridge::missing;
use crate::kernel::{Link, Netlink, change};
use crate::lease::Peer;
use crate::routes::{self, Route};
use crate::{Config, KernelError, Lease, MacAddr, proc_sys, tunnel};

/// Bytes that VXLAN over IPv4 adds to a packet: Ethernet 14, IPv4 20, UDP 8, VXLAN 8 (RFC 7348).
const VXLAN_OVERHEAD: u32 = 50;

/// The interface that carries the overlay's packets.
pub(crate) struct Underlay {
    pub(crate) index: u32,
    /// The interface's MTU minus the overlay's headers.
    pub(crate) overlay_mtu: u32,
}

/// Finds the interface that has this host's address.
pub(crate) async fn underlay(netlink: &Netlink, config: &Config) -> Result<Underlay, KernelError> {
    let external_ip = config.external_ip;
    let addresses = netlink.addresses(None).await?;
    let index = addresses.iter().find(|(address, ..)| *address == external_ip).map(|(.., found)| found.header.index);
    let link = match index {
        Some(index) => netlink.link_at(index).await?,
        None => None,
    };
    let link = link.ok_or_else(|| {
        let attempt = format!("find the interface with the external address {external_ip} (see --external-ip)");
        KernelError::new(attempt, Errno::EADDRNOTAVAIL)
    })?;
    let overhead = if config.is_encrypted() { flynn_wireguard::OVERHEAD } else { VXLAN_OVERHEAD };
    // The loopback MTU of 64 KiB exceeds the maximum of either device.
    Ok(Underlay { index: link.index, overlay_mtu: link.mtu.saturating_sub(overhead).clamp(576, 65_000) })
}

/// Returns the overlay's device with its addresses, and whether anything changed.
pub(crate) async fn ensure_device(
    netlink: &Netlink,
    config: &Config,
    lease: &Lease,
    underlay: &Underlay,
) -> Result<(Link, bool), KernelError> {
    let (device, changed) = if config.is_encrypted() {
        let device = netlink.link(&config.overlay_name).await?.filter(tunnel::is_device);
        (device.ok_or_else(|| KernelError::new("find the tunnel to the other hosts", Errno::ENODEV))?, false)
    } else {
        ensure_vxlan(netlink, config, lease, underlay).await?
    };
    // The base of each subnet: the source of this host's own packets, and the next hop of other hosts' VXLAN routes.
    let addresses: Vec<_> = lease.subnets().map(|subnet| (subnet.address(), 32)).collect();
    let has_new_addresses = netlink.set_addresses(&device, &addresses).await?;
    Ok((device, changed || has_new_addresses))
}

/// Creates or repairs the VXLAN device. An existing one is replaced only if an immutable attribute differs.
async fn ensure_vxlan(
    netlink: &Netlink,
    config: &Config,
    lease: &Lease,
    underlay: &Underlay,
) -> Result<(Link, bool), KernelError> {
    let name = &config.overlay_name;
    let what = format!("VXLAN device {}", config.overlay_name);
    let desired = [
        InfoVxlan::Id(lease.vni),
        InfoVxlan::Link(underlay.index),
        InfoVxlan::Local(config.external_ip),
        InfoVxlan::Port(lease.vxlan_port),
        InfoVxlan::Learning(false),
    ];
    let mut changed = false;
    let device = match netlink.link(name).await? {
        Some(link) if is_same(&link, &desired) => link,
        existing => {
            if let Some(other) = existing {
                netlink.delete_link(other.index).await?;
            }
            // Set the MAC address at creation, or udev assigns a different one (addr_assign_type).
            let message = LinkVxlan::new(name, lease.vni)
                .dev(underlay.index)
                .local(config.external_ip)
                .port(lease.vxlan_port)
                .append_info_data(InfoVxlan::Learning(false))
                .address(lease.vtep_mac().0.to_vec())
                .mtu(underlay.overlay_mtu)
                .build();
            netlink.add_link(&what, message).await?;
            proc_sys::disable_ipv6(name);
            changed = true;
            netlink.link(name).await?.ok_or_else(|| missing(&what))?
        }
    };
    if device.mac != Some(lease.vtep_mac()) {
        let message = change(device.index).address(lease.vtep_mac().0.to_vec()).build();
        netlink.set_link(&what, message).await?;
        changed = true;
    }
    changed |= bring_up(netlink, &device, underlay).await?;
    Ok((device, changed))
}

/// Returns whether the device was down or had another MTU.
pub(crate) async fn bring_up(netlink: &Netlink, device: &Link, underlay: &Underlay) -> Result<bool, KernelError> {
    let differs = device.mtu != underlay.overlay_mtu || !device.is_up;
    if differs {
        netlink.set_link(&device.name, change(device.index).mtu(underlay.overlay_mtu).up().build()).await?;
    }
    Ok(differs)
}

fn is_same(link: &Link, desired: &[InfoVxlan]) -> bool {
    match (&link.kind, &link.data) {
        (Some(InfoKind::Vxlan), Some(InfoData::Vxlan(actual))) => desired.iter().all(|info| actual.contains(info)),
        _ => false,
    }
}

/// Adds the entries for all peers and removes stale ones. Returns the number of changes. Writes only what differs, so
/// that no packets are dropped.
pub(crate) async fn apply_peers(netlink: &Netlink, device: &Link, peers: &[Peer]) -> Result<usize, KernelError> {
    if tunnel::is_device(device) {
        let routes = peers.iter().map(|peer| (peer.subnet, Route::default())).collect();
        return routes::apply(netlink, device, routes::MAIN_TABLE, &routes).await;
    }
    let forwarding: BTreeMap<MacAddr, Ipv4Addr> = peers.iter().map(|peer| (peer.vtep_mac, peer.public_ip)).collect();
    let neighbours: BTreeMap<Ipv4Addr, MacAddr> =
        peers.iter().map(|peer| (peer.subnet.address(), peer.vtep_mac)).collect();
    let route = |peer: &Peer| (peer.subnet, Route { gateway: Some(peer.subnet.address()), ..Route::default() });
    let routes = peers.iter().map(route).collect();
    // This order ensures that a route never points to a missing neighbour.
    let mut changes = apply_forwarding(netlink, device, &forwarding).await?;
    changes += apply_neighbours(netlink, device, &neighbours).await?;
    changes += routes::apply(netlink, device, routes::MAIN_TABLE, &routes).await?;
    Ok(changes)
}

async fn apply_forwarding(
    netlink: &Netlink,
    device: &Link,
    desired: &BTreeMap<MacAddr, Ipv4Addr>,
) -> Result<usize, KernelError> {
    let mut up_to_date = BTreeMap::new();
    let mut changes = 0;
    for entry in entries(netlink, device, AddressFamily::Bridge).await? {
        let (Some(mac), Some(destination)) = (hardware_address(&entry), destination(&entry)) else { continue };
        let is_permanent = entry.header.state == NeighbourState::Permanent;
        if desired.get(&mac) == Some(&destination) && is_permanent {
            up_to_date.insert(mac, destination);
        } else if desired.get(&mac).is_none() {
            delete_entry(netlink, entry).await?;
            changes += 1;
        }
    }
    for (mac, destination) in desired.iter().filter(|(mac, _)| !up_to_date.contains_key(mac)) {
        let entry = NeighbourMessageBuilder::new()
            .family(AddressFamily::Bridge)
            .ifindex(device.index)
            .link_layer_address(&mac.0)
            .flags(NeighbourFlags::Own)
            .state(NeighbourState::Permanent)
            .destination(IpAddr::V4(*destination));
        let request = netlink.handle.neighbour().replace(entry.build());
        netlink.ask(format!("forward {mac} to host {destination}"), request.execute()).await?;
        changes += 1;
    }
    Ok(changes)
}

async fn apply_neighbours(
    netlink: &Netlink,
    device: &Link,
    desired: &BTreeMap<Ipv4Addr, MacAddr>,
) -> Result<usize, KernelError> {
    let mut up_to_date = BTreeMap::new();
    let mut changes = 0;
    for entry in entries(netlink, device, AddressFamily::Inet).await? {
        let (Some(address), mac) = (destination(&entry), hardware_address(&entry)) else { continue };
        let is_permanent = entry.header.state == NeighbourState::Permanent;
        match (desired.get(&address), mac) {
            (Some(desired), Some(mac)) if *desired == mac && is_permanent => _ = up_to_date.insert(address, mac),
            (None, _) if is_permanent => {
                delete_entry(netlink, entry).await?;
                changes += 1;
            }
            _ => {} // replaced below, or the kernel's own
        }
    }
    for (address, mac) in desired.iter().filter(|(address, _)| !up_to_date.contains_key(address)) {
        let entry = NeighbourMessageBuilder::new()
            .ifindex(device.index)
            .destination(IpAddr::V4(*address))
            .link_layer_address(&mac.0)
            .state(NeighbourState::Permanent);
        let request = netlink.handle.neighbour().replace(entry.build());
        netlink.ask(format!("make {address} the neighbour {mac}"), request.execute()).await?;
        changes += 1;
    }
    Ok(changes)
}

async fn entries(
    netlink: &Netlink,
    device: &Link,
    family: AddressFamily,
) -> Result<Vec<NeighbourMessage>, KernelError> {
    let list = || netlink.handle.neighbour().dump().match_family(family).execute();
    let mut entries = netlink.dump("neighbours", list).await?;
    entries.retain(|entry| entry.header.ifindex == device.index);
    Ok(entries)
}

async fn delete_entry(netlink: &Netlink, entry: NeighbourMessage) -> Result<(), KernelError> {
    netlink.ask_to_delete("delete a neighbour", netlink.handle.neighbour().del(entry).execute()).await
}

fn hardware_address(entry: &NeighbourMessage) -> Option<MacAddr> {
    entry.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::LinkLayerAddress(mac) => mac.as_slice().try_into().ok().map(MacAddr),
        _ => None,
    })
}

fn destination(entry: &NeighbourMessage) -> Option<Ipv4Addr> {
    entry.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => Some(*address),
        // Forwarding entries: the family `bridge` does not say what the bytes are.
        NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
            <[u8; 4]>::try_from(bytes.as_slice()).ok().map(Ipv4Addr::from)
        }
        _ => None,
    })
}
