//! Settings of one node's network.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use flynn_types::id::HostId;

use crate::Ipv4Net;
use crate::lease::Settings;

/// The default name of the device that leads to the other hosts: the tunnel, or VXLAN in a cluster without a secret.
pub const OVERLAY_DEVICE: &str = "flannel.1";
/// The default port of the overlay (UDP) and of its status (TCP).
pub const OVERLAY_PORT: u16 = 5002;

/// Settings of one node's network.
#[derive(Clone, Debug)]
pub struct Config {
    pub host_id: HostId,
    /// Address that the other hosts reach this one by. Its interface carries the overlay.
    pub external_ip: Ipv4Addr,
    pub bridge_name: String,
    /// At most 15 bytes, the kernel's limit for interface names.
    pub overlay_name: String,
    /// Network of all containers in the cluster. Only the first host uses this value; later hosts read the lease
    /// document.
    pub network: Ipv4Net,
    /// Prefix length of a host's subnet; used only by the first host.
    pub subnet_len: u8,
    /// UDP port of the overlay; used only by the first host.
    pub vxlan_port: u16,
    /// VXLAN network identifier; used only by the first host.
    pub vni: u32,
    /// TCP port where [`crate::Network::serve_status`] listens, published to the other hosts.
    pub status_port: u16,
    /// TCP port of discovery on every host.
    pub discovery_port: u16,
    /// TCP port of the host API on every host.
    pub host_port: u16,
    /// Name of our nftables table (family `ip`).
    pub nft_table: String,
    /// Directory below which every network namespace is pinned. [`crate::Network::clean_up`] removes all pins there.
    pub pins_dir: PathBuf,
    /// The process that encrypts if the kernel cannot.
    pub tunnel_helper: flynn_wireguard::Helper,
    /// Set by the [`crate::Tunnel`] of this configuration or of a clone. No VXLAN device is created while it is set.
    pub encrypted: Arc<AtomicBool>,
}

impl Config {
    /// The default settings.
    pub fn new(host_id: HostId, external_ip: Ipv4Addr) -> Self {
        Self {
            host_id,
            external_ip,
            bridge_name: "flynnbr0".to_owned(),
            overlay_name: OVERLAY_DEVICE.to_owned(),
            network: Settings::default().network,
            subnet_len: Settings::default().subnet_len,
            vxlan_port: OVERLAY_PORT,
            vni: 1,
            status_port: OVERLAY_PORT,
            discovery_port: 1111,
            host_port: 1113,
            nft_table: "flynn".to_owned(),
            pins_dir: PathBuf::from("/run/flynn"),
            tunnel_helper: flynn_wireguard::Helper {
                command: vec!["/proc/self/exe".into(), "tunnel".into()],
                socket: PathBuf::from("/run/flynn-tunnel/control.sock"),
                version: String::new(),
            },
            encrypted: Arc::default(),
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.encrypted.load(Ordering::Acquire)
    }

    /// The TCP ports that hosts serve to each other.
    pub(crate) fn ports_between_hosts(&self) -> [u16; 3] {
        [self.discovery_port, self.host_port, self.status_port]
    }

    /// Returns the settings that this host writes to the lease document if it is the first host.
    pub(crate) fn settings(&self) -> Settings {
        Settings::new(self.network, self.subnet_len, self.vni, self.vxlan_port)
    }
}
