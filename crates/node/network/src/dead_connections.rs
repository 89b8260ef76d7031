//! Resets the connections whose other end is known to be gone, in all containers and on the host.
//!
//! A host without power closes nothing. A client that waits for its answer would wait for ever, and a database would keep
//! the locks of its jobs for hours. The daemon decides which peers are dead.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use crate::lease::Peer;
use crate::socket_table::{SocketTable, TcpSocket};
use crate::{Ipv4Net, KernelError, Network, namespace};

/// Addresses whose connections are dead, apart from those that have received data since `silent_since`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadPeer {
    pub network: Ipv4Net,
    /// `None` for all ports.
    pub port: Option<u16>,
    pub silent_since: Instant,
}

/// One host's message to another that it has dropped their connections, so that the other ends must go too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetNotice {
    /// The sender's subnets.
    pub subnets: Vec<Ipv4Net>,
    /// Connections that have received data within this time are newer. It is no date, because clocks differ.
    pub silent_for_ms: u64,
}

impl ResetNotice {
    /// The endpoint of the host API that takes a notice.
    pub const PATH: &str = "/host/connections/reset";

    /// Returns no peers if the silence is longer than this host's clock can tell.
    pub fn dead_peers(&self) -> Vec<DeadPeer> {
        let silence = Duration::from_millis(self.silent_for_ms);
        let Some(silent_since) = Instant::now().checked_sub(silence) else { return Vec::new() };
        self.subnets.iter().map(|subnet| DeadPeer { network: *subnet, port: None, silent_since }).collect()
    }
}

/// Joins the requests that arrive during a sweep, because a sweep enters every container.
#[derive(Debug, Default)]
pub(crate) struct Sweeps {
    queue: Mutex<Vec<DeadPeer>>,
    /// Locked during a sweep. Holds the last error, which is logged only once.
    running: tokio::sync::Mutex<Option<String>>,
}

impl Network {
    /// Returns the subnets of the other hosts, or `None` until the lease document was read.
    pub fn peers(&self) -> Option<Vec<Peer>> {
        self.shared.state().peers.clone()
    }

    /// Resets the connections with these peers, and logs the result. Ignores addresses outside of the containers' network.
    pub async fn reset_connections(&self, mut peers: Vec<DeadPeer>) {
        let containers = self.network();
        peers.retain(|peer| containers.contains_net(peer.network));
        self.sweeps.queue.lock().append(&mut peers);

        let mut last_error = self.sweeps.running.lock().await;
        let peers = std::mem::take(&mut *self.sweeps.queue.lock());
        if peers.is_empty() {
            return;
        }

        let pins_dir = self.shared.config.pins_dir.clone();
        let outcome = namespace::on_own_thread(|| {}, move || sweep(&pins_dir, &peers)).await;
        let error = outcome.err().map(|err| flynn_types::error::with_causes(&err));
        if let Some(err) = error.as_ref().filter(|_| error != *last_error) {
            warn!(err, "cannot reset dead connections; the kernel needs CONFIG_INET_DIAG_DESTROY");
        }
        *last_error = error;
    }
}

/// Whether a host's kernel answers through the overlay. A refusal counts, so its daemon need not run.
pub async fn is_reachable(address: SocketAddr, timeout: Duration) -> bool {
    match tokio::time::timeout(timeout, flynn_tcp::connect(address)).await {
        Ok(Ok(_)) => true,
        // Other errors, such as a lack of descriptors, say nothing about the other host.
        Ok(Err(err)) => !matches!(err.kind(), ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable),
        Err(_) => false,
    }
}

/// Changes the network namespace of the calling thread. A failure in one container does not spare the others.
fn sweep(pins_dir: &Path, peers: &[DeadPeer]) -> Result<(), KernelError> {
    let mut outcomes = vec![reset_in_own_namespace(peers)];
    for pin in namespace::pins_below(pins_dir)? {
        // The job may have ended meanwhile.
        if File::open(&pin).is_ok_and(|file| setns(file, CloneFlags::CLONE_NEWNET).is_ok()) {
            outcomes.push(reset_in_own_namespace(peers));
        }
    }

    let connections: usize = outcomes.iter().flatten().sum();
    if connections > 0 {
        let mut networks: Vec<_> = peers.iter().map(|peer| peer.network.to_string()).collect();
        networks.dedup();
        info!(connections, peers = networks.join(" "), "reset dead connections");
    }
    let failure = outcomes.into_iter().find_map(Result::err);
    failure.map_or(Ok(()), |err| Err(KernelError::new("reset connections", err)))
}

/// Returns the number of connections.
fn reset_in_own_namespace(peers: &[DeadPeer]) -> io::Result<usize> {
    let table = SocketTable::open()?;
    let mut sockets = table.list()?;

    // Taken after the list, so that a slow list makes connections look younger, never older.
    let now = Instant::now();
    sockets.retain(|socket| peers.iter().any(|peer| is_dead(socket, peer, now)));

    for socket in &sockets {
        table.reset(socket)?;
    }
    Ok(sockets.len())
}

fn is_dead(socket: &TcpSocket, peer: &DeadPeer, now: Instant) -> bool {
    peer.network.contains(*socket.peer.ip())
        && peer.port.is_none_or(|port| port == socket.peer.port())
        && socket.silence >= now.saturating_duration_since(peer.silent_since)
}
