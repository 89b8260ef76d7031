//! Watches the primary, and decides when a local pooler pauses and resumes.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use flynn_discoverd_client::Watch;
use flynn_sirenia::is_leaving;
use flynn_sirenia_client::Client as PeerClient;
use flynn_types::discoverd::Instance;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// Long enough for a single server to restart. After that, clients get their errors, or can at least read.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Short, because it adds to the pause that an app sees.
const PROBE_INTERVAL: Duration = Duration::from_millis(25);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Follower {
    peers: Watch,
    pool_port: u16,
    /// The primary with which the pooler has last resumed.
    followed: Option<Instance>,
}

impl Follower {
    /// Begins with the present primary, so that a new pooler need not pause under its first clients.
    pub(super) async fn start(mut peers: Watch, pool_port: u16) -> Self {
        peers.wait_until_current().await;

        let mut follower = Self { peers, pool_port, followed: None };
        follower.followed = follower.primary().filter(|primary| !is_leaving(primary)).cloned();
        follower
    }

    pub(super) fn primary_ip(&self) -> Option<IpAddr> {
        ip_of(self.followed.as_ref()?)
    }

    /// Returns when the primary announces its stop, or when there is another primary. A missing primary is no reason to pause,
    /// because its server may work although its registration has expired.
    pub(super) async fn wait_for_change(&mut self) {
        // A peer that has restarted at the same address has another index.
        let state = |primary: &Instance| (primary.index, is_leaving(primary));
        while self.primary().is_none_or(|primary| Some(state(primary)) == self.followed.as_ref().map(state)) {
            self.peers.next().await;
        }
    }

    /// Waits until a primary takes writes, but not forever.
    pub(super) async fn wait_for_primary(&mut self) {
        if timeout(PAUSE_TIMEOUT, self.wait_until_writable()).await.is_err() {
            warn!("no primary takes writes: resuming anyway");
        }
        self.followed = self.primary().or(self.followed.as_ref()).cloned();
    }

    async fn wait_until_writable(&mut self) {
        loop {
            let Some(candidate) = self.primary().filter(|primary| !is_leaving(primary)).cloned() else {
                self.peers.next().await;
                continue;
            };
            let probing = async {
                while timeout(PROBE_TIMEOUT, takes_writes(&candidate, self.pool_port)).await != Ok(true) {
                    sleep(PROBE_INTERVAL).await;
                }
            };
            tokio::select! {
                () = probing => return,
                _ = self.peers.next() => {}
            }
        }
    }

    /// The view's own copy of the leader lacks later changes of its metadata.
    fn primary(&self) -> Option<&Instance> {
        let view = self.peers.view();
        view.instances.get(&view.leader.as_ref()?.id)
    }
}

/// The central pooler must listen too, because PgBouncer fails its waiting clients after one refused connection.
async fn takes_writes(primary: &Instance, pool_port: u16) -> bool {
    let (Ok(peer), Some(ip)) = (PeerClient::of(primary), ip_of(primary)) else { return false };
    let database = peer.status().await.ok().and_then(|status| status.database);
    database.is_some_and(|database| database.read_write) && TcpStream::connect((ip, pool_port)).await.is_ok()
}

fn ip_of(peer: &Instance) -> Option<IpAddr> {
    Some(peer.addr.parse::<SocketAddr>().ok()?.ip())
}
