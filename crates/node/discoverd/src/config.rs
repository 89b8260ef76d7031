//! The configuration of a node.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use flynn_identity::Caller;

use crate::Admission;

/// Settings of one node.
#[derive(Clone, Debug)]
pub struct Config {
    /// Names the machine; outlives its addresses and its store.
    pub host_id: String,
    /// Where other nodes reach this one, `ip:1111`.
    pub advertise: SocketAddr,
    /// File of the replicated log; its directory is created if needed.
    pub store: PathBuf,
    /// The other nodes (`--peer-ips`); may hold this node's address, may be empty.
    pub peers: Vec<SocketAddr>,
    /// Shown by `GET /.well-known/status`.
    pub version: String,
    /// Whether the node registers itself in the service `discoverd`.
    pub register: bool,
    /// By default, no container is trusted.
    pub trust: Trust,
    /// Without it, nobody is a stranger.
    pub admission: Option<Arc<dyn Admission>>,
    pub timing: Timing,
}

impl Config {
    pub fn new(
        host_id: impl Into<String>,
        advertise: SocketAddr,
        store: impl Into<PathBuf>,
        peers: Vec<SocketAddr>,
    ) -> Self {
        Self {
            host_id: host_id.into(),
            advertise,
            store: store.into(),
            peers,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            register: true,
            trust: Trust::new(|_| Caller::Stranger),
            admission: None,
            timing: Timing::default(),
        }
    }
}

/// Identifies a client by its address, when it connects. That decides which secrets it sees and which services it may
/// change.
#[derive(Clone)]
pub struct Trust(Arc<dyn Fn(IpAddr) -> Caller + Send + Sync>);

impl Trust {
    pub fn new(identify: impl Fn(IpAddr) -> Caller + Send + Sync + 'static) -> Self {
        Self(Arc::new(identify))
    }

    pub(crate) fn identify(&self, client: IpAddr) -> Caller {
        (self.0)(client)
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}

/// Intervals and timeouts.
#[derive(Clone, Debug)]
pub struct Timing {
    /// The Raft leader sends a heartbeat after one and a half times this. A consistent read needs a round trip between
    /// the hosts within this time, which therefore limits their distance.
    pub heartbeat: Duration,
    /// Shortest and longest silence of the leader before a follower stands for election, counted from the end of its
    /// lease, which lasts as long as the longest. Together: a dead leader is replaced within 1.5 s.
    pub election: (Duration, Duration),
    /// An instance expires after this long without a heartbeat. No instance expires for twice this time after a Raft
    /// election.
    pub ttl: Duration,
    /// How often the leader looks for expired instances.
    pub expiry_interval: Duration,
    /// A voter that was silent for this long is replaced by a learner, if there is one.
    pub replace_after: Duration,
    /// A learner that was silent for this long is forgotten; it joins again when it returns.
    pub forget_after: Duration,
    /// How often the leader reviews who votes.
    pub review_interval: Duration,
    /// How often a node without a leader announces itself to all known addresses.
    pub announce_interval: Duration,
    /// Idle time after which an event stream gets a keep-alive.
    pub keep_alive: Duration,
    /// How long a slow subscriber may take to read the error frame before its connection is closed.
    pub disconnect_after: Duration,
    /// How long a write waits for a leader before it is refused.
    pub leader_timeout: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(150),
            election: (Duration::from_millis(300), Duration::from_millis(600)),
            ttl: Duration::from_secs(10),
            expiry_interval: Duration::from_millis(500),
            replace_after: Duration::from_secs(60),
            forget_after: Duration::from_secs(24 * 3600),
            review_interval: Duration::from_millis(250),
            announce_interval: Duration::from_millis(250),
            keep_alive: Duration::from_secs(30),
            disconnect_after: Duration::from_secs(2),
            leader_timeout: Duration::from_millis(2500),
        }
    }
}
