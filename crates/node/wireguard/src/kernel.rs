//! Configures a device of the kernel by generic netlink.

use std::io;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use nl_wireguard::{WireguardIpAddress, WireguardParsed, WireguardParsedPeerFlags, WireguardPeerParsed};

use crate::{Config, Peer};

/// In seconds. Setting it also makes the kernel shake hands at once, which tells the peer that its session is stale.
const KEEPALIVE: u16 = 25;

/// Writes only what differs. The device must exist.
pub async fn configure(config: &Config) -> io::Result<()> {
    let (connection, mut handle, _) = nl_wireguard::new_connection()?;
    let work = async {
        let current = handle.get_by_name(&config.device).await?;
        match changes(config, &current) {
            Some(changes) => handle.set(changes).await,
            None => Ok(()),
        }
    };
    tokio::select! {
        result = work => result.map_err(io::Error::other),
        () = connection => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

fn changes(config: &Config, current: &WireguardParsed) -> Option<WireguardParsed> {
    let existing = current.peers.as_deref().unwrap_or_default();
    let desired: Vec<_> = config.peers.iter().map(describe).collect();
    let is_stale = |old: &&WireguardPeerParsed| desired.iter().all(|new| new.public_key != old.public_key);
    let stale = existing.iter().filter(is_stale).filter_map(|old| old.public_key.as_deref());
    let mut peers: Vec<_> = stale.map(WireguardPeerParsed::remove).collect();
    peers.extend(desired.into_iter().filter(|new| !existing.iter().any(|old| is_same(old, new))));
    let public_key = BASE64_STANDARD.encode(crate::public_key(config.private_key));
    if peers.is_empty() && current.public_key == Some(public_key) && current.listen_port == Some(config.port) {
        return None;
    }
    let mut changes = WireguardParsed::default();
    changes.iface_name = Some(config.device.clone());
    changes.private_key = Some(BASE64_STANDARD.encode(config.private_key));
    changes.listen_port = Some(config.port);
    changes.peers = Some(peers);
    Some(changes)
}

fn describe(peer: &Peer) -> WireguardPeerParsed {
    let networks = peer.networks.iter();
    let networks =
        networks.map(|&(ip, prefix_length)| WireguardIpAddress { ip_addr: ip.into(), prefix_length, flags: None });
    let mut described = WireguardPeerParsed::default();
    described.public_key = Some(BASE64_STANDARD.encode(peer.public_key));
    described.endpoint = Some(peer.endpoint.into());
    described.persistent_keepalive = Some(KEEPALIVE);
    described.allowed_ips = Some(networks.collect());
    described.flags = Some(vec![WireguardParsedPeerFlags::ReplaceAllowedIps]);
    described
}

/// Ignores the endpoint, which the kernel learns from the peer's packets.
fn is_same(old: &WireguardPeerParsed, new: &WireguardPeerParsed) -> bool {
    let networks = |peer: &WireguardPeerParsed| -> std::collections::BTreeSet<_> {
        peer.allowed_ips.iter().flatten().map(|network| (network.ip_addr, network.prefix_length)).collect()
    };
    old.public_key == new.public_key && networks(old) == networks(new)
}
