//! Options for creating a cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use flynn_types::host::Mountspec;
use serde::{Deserialize, Serialize};

/// Settings of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// How many hosts, named `host1`, `host2` …
    pub hosts: usize,
    /// Part of cgroup and directory names; letters and digits. A test leaves it `None` and gets a unique one.
    pub name: Option<String>,
    /// Directory of everything the cluster writes. A test leaves it `None`: a temporary directory, removed at the end
    /// unless `FLYNN_KEEP` is set.
    pub dir: Option<PathBuf>,
    /// The cluster lives on after this process. Tests leave it `false`: then nothing survives the process.
    pub detached: bool,
    pub daemon: Daemon,
    /// Start the daemons (else only the hosts; see [`crate::Host::start_daemon`]).
    pub start_daemons: bool,
    /// Size in bytes of each host's disk, an ext4 file system of its own that can be full. Without it a host writes to
    /// a directory of the machine's file system.
    pub disk_bytes: Option<u64>,
    /// Run daemons under `libfaketime`, so that [`crate::Host::shift_clock`] works.
    pub movable_clock: bool,
    /// The hosts reach what this machine reaches, and this machine finds the first host's router on its loopback
    /// interface. Needs `slirp4netns`.
    pub uplink: bool,
    /// A squashfs of a system. Each host gets a copy as its root, and sees only the cluster's directory of this machine.
    pub root_image: Option<PathBuf>,
    /// Layers in files of this machine, which the default daemon finds stored and mounted. All hosts share one copy in memory.
    pub shared_layers: Vec<Mountspec>,
    pub network: NetworkOptions,
}

/// The conditions of the hosts' networks. See [`crate::Cluster::drop_packets`] for loss.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkOptions {
    /// The first so many hosts also have a public address, with their default route. The others reach those addresses
    /// through NAT. Each network then drops packets with the source addresses of the other, as providers do.
    pub public_hosts: usize,
    /// The MTU of the private network, instead of 1500.
    pub mtu: Option<u32>,
    /// The time that a packet and its answer take between two hosts. Not for a detached cluster.
    pub round_trip: Duration,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            hosts: 1,
            name: None,
            dir: None,
            detached: false,
            daemon: Daemon::default(),
            start_daemons: true,
            disk_bytes: None,
            movable_clock: false,
            uplink: false,
            root_image: None,
            shared_layers: Vec::new(),
            network: NetworkOptions::default(),
        }
    }
}

/// The program that every host runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Daemon {
    /// Command; `{id}`, `{ip}`, `{peers}`, `{dir}` (the host's directory) and `{cgroup}` are replaced. Empty:
    /// `flynn-host daemon` with all that makes it this host's.
    pub command: Vec<String>,
    /// Appended to the command, with the same replacements.
    pub args: Vec<String>,
    /// Options of the default command to leave out, so that the daemon chooses.
    #[serde(default)]
    pub omitted: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub ready: Ready,
    /// How long a daemon may take to become ready.
    #[serde(rename = "patience")]
    pub ready_timeout: Duration,
}

impl Default for Daemon {
    fn default() -> Self {
        Self {
            command: Vec::new(),
            args: Vec::new(),
            omitted: Vec::new(),
            env: BTreeMap::new(),
            ready: Ready::Http { port: 1113, path: "/host/status".to_owned() },
            ready_timeout: Duration::from_secs(60),
        }
    }
}

/// When a daemon counts as up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Ready {
    /// As soon as its process runs.
    Started,
    /// When a GET returns 200.
    Http { port: u16, path: String },
}

impl ClusterOptions {
    /// One host with an empty disk, for tests of what depends on the share of free space, such as local backups.
    pub fn with_empty_disk() -> Self {
        Self { disk_bytes: Some(16 << 30), ..Self::default() }
    }
}
