//! Settings of one node's network.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use flynn_types::id::HostId;

use crate::Ipv4Net;
use crate::lease::Settings;

/// The default name of the VXLAN device.
pub const OVERLAY_DEVICE: &str = "flannel.1";
/// The default port of the overlay (UDP) and of its status (TCP).
pub const OVERLAY_PORT: u16 = 5002;

/// Settings of one node's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub host_id: HostId,
    /// Address that the other hosts reach this one by. Its interface carries the overlay.
    pub external_ip: Ipv4Addr,
    pub bridge_name: String,
    /// At most 15 bytes, the kernel's limit for interface names.
    pub vxlan_name: String,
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
}

impl Config {
    /// The default settings.
    pub fn new(host_id: HostId, external_ip: Ipv4Addr) -> Self {
        Self {
            host_id,
            external_ip,
            bridge_name: "flynnbr0".to_owned(),
            vxlan_name: OVERLAY_DEVICE.to_owned(),
            network: Settings::default().network,
            subnet_len: Settings::default().subnet_len,
            vxlan_port: OVERLAY_PORT,
            vni: 1,
            status_port: OVERLAY_PORT,
            discovery_port: 1111,
            host_port: 1113,
            nft_table: "flynn".to_owned(),
            pins_dir: PathBuf::from("/run/flynn"),
        }
    }

    /// Returns the settings that this host writes to the lease document if it is the first host.
    pub(crate) fn settings(&self) -> Settings {
        Settings::new(self.network, self.subnet_len, self.vni, self.vxlan_port)
    }
}
