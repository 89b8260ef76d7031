//! Settings that are fixed for the daemon's lifetime.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use flynn_types::id::HostId;
use flynn_types::secret::Secret;

/// The host's configuration, from the daemon's flags.
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// The network of all hosts' containers, as far as it is known before this host's part of it is up.
    pub container_network: flynn_network::Ipv4Net,
    pub id: HostId,
    /// Address under which others reach this host.
    pub external_ip: IpAddr,
    /// Address that the API listens on, empty for all.
    pub listen_ip: String,
    pub http_port: u16,
    pub version: String,
    /// The daemon's command line after `daemon`.
    pub flags: Vec<String>,
    /// Tags of the command line; those set later win.
    pub tags: BTreeMap<String, String>,
    /// Holds `container/` and `image/mnt/`.
    pub run_root: PathBuf,
    /// File that containers see as `/etc/resolv.conf`.
    pub resolv_conf: PathBuf,
    /// Files that replace those of the same name in a container's `/bin`.
    pub bin_overrides: PathBuf,
    /// Names of the resource partitions.
    pub partitions: Vec<String>,
    /// How many app jobs start concurrently. System jobs have a separate limit of the same size.
    pub max_job_concurrency: usize,
    pub init_log_level: String,
    /// Key that requests must carry; `None` leaves the API open.
    pub auth_key: Option<Secret>,
    /// Whether host networking and the host's process namespace are for system jobs only.
    pub restrict_privileges: bool,
    /// Whether the jobs of apps get a user namespace, where the kernel can do that.
    pub user_namespaces: bool,
    /// 1 or 2.
    pub cgroup_version: u8,
}
