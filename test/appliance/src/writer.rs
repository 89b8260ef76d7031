//! Clients that keep writing to the leader, and remember what was acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use flynn_discoverd_client::Client;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::{Cluster, Engine, SERVICE, wait_until};

const CONNECTIONS: usize = 4;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// A busy client notices the shortest refusal, unless its commit waits all the while. The others begin a write in that time.
const CLIENT_INTERVALS_MS: [u64; 6] = [2, 130, 190, 290, 370, 470];
const RECONNECT_DELAY: Duration = Duration::from_millis(50);

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

type Numbers = Arc<Mutex<BTreeSet<u64>>>;

pub struct Writers {
    acknowledged: Numbers,
    task: AbortOnDropHandle<()>,
}

impl Writers {
    pub async fn start<E: Engine>(cluster: &Cluster<E>, durable: bool) -> Self {
        let acknowledged = Numbers::default();
        let writing = follow_leaders::<E>(cluster.discovery.clone(), acknowledged.clone(), durable);
        let writers = Self { acknowledged, task: AbortOnDropHandle::new(tokio::spawn(writing)) };
        writers.wait_until_written().await;
        writers
    }

    /// Starts clients with default settings, each of which keeps one connection. Any error fails the test.
    pub async fn on_kept_connections<E: Engine>(cluster: &Cluster<E>, peer: u8) -> Self {
        let acknowledged = Numbers::default();
        let mut clients = JoinSet::new();
        for interval in CLIENT_INTERVALS_MS.map(Duration::from_millis) {
            let connection = E::connect(cluster.ip(peer)).await.unwrap();
            clients.spawn(write_until_refused(connection, acknowledged.clone(), E::IS_DURABLE_BY_DEFAULT, interval));
        }

        let writing = async move {
            clients.join_next().await;
        };
        let writers = Self { acknowledged, task: AbortOnDropHandle::new(tokio::spawn(writing)) };
        writers.wait_until_written().await;
        writers
    }

    /// Waits until a write that starts after this call is acknowledged.
    pub async fn wait_until_written(&self) {
        let next = NEXT_NUMBER.load(Ordering::Relaxed);
        wait_until("a write is acknowledged", async || {
            assert!(!self.task.is_finished(), "a write failed on the connection that the app keeps");
            self.acknowledged.lock().range(next..).next().copied()
        })
        .await;
    }

    /// Stops writing. Checks that the primary has every acknowledged write, and that the standbys get the same data.
    pub async fn verify<E: Engine>(self, cluster: &Cluster<E>) {
        let roles = cluster.wait_until_whole().await;
        self.wait_until_written().await;
        self.task.abort();
        let _ = self.task.await;

        let acknowledged = self.acknowledged.lock().clone();
        let stored = read(cluster, roles.primary).await.unwrap();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        assert!(lost.is_empty(), "of {} acknowledged writes, these are lost: {lost:?}", acknowledged.len());

        for standby in [roles.sync, roles.last] {
            wait_until("the standby has the primary's data", async || {
                (read(cluster, standby).await? == read(cluster, roles.primary).await?).then_some(())
            })
            .await;
        }
    }
}

async fn read<E: Engine>(cluster: &Cluster<E>, peer: u8) -> Option<BTreeSet<u64>> {
    E::connect(cluster.ip(peer)).await?.read().await
}

/// Connections to a former leader stay open for as long as it allows, because it must not acknowledge their writes.
async fn follow_leaders<E: Engine>(discovery: Client, acknowledged: Numbers, durable: bool) {
    let mut connections = JoinSet::new();
    let mut addresses = Vec::new();
    loop {
        while let Some(Ok(closed)) = connections.try_join_next() {
            addresses.swap_remove(addresses.iter().position(|ip| *ip == closed).unwrap());
        }
        if let Ok(Some(leader)) = discovery.leader(SERVICE).await {
            let ip = leader.host_port().unwrap().0.parse().unwrap();
            // One at a time, because a flood of logins slows down a leader that does not accept writes yet.
            if addresses.iter().filter(|open| **open == ip).count() < CONNECTIONS {
                addresses.push(ip);
                let acknowledged = acknowledged.clone();
                connections.spawn(async move {
                    if let Some(connection) = E::connect(ip).await {
                        write_until_refused(connection, acknowledged, durable, WRITE_INTERVAL).await;
                    }
                    ip
                });
            }
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

async fn write_until_refused(mut connection: impl Engine, acknowledged: Numbers, durable: bool, interval: Duration) {
    loop {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        if !connection.write(number, durable).await {
            return;
        }
        acknowledged.lock().insert(number);
        tokio::time::sleep(interval).await;
    }
}
