//! Instances survive Raft elections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use flynn_discoverd::Config;
use tokio::net::TcpListener;

use crate::rig::*;

/// The TTL of a lease.
const TTL: Duration = Duration::from_secs(2);

fn short_leases(config: &mut Config) {
    config.timing.ttl = TTL;
    config.timing.expiry_interval = Duration::from_millis(100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_election_takes_an_instance_down() {
    let mut nodes = three_with(short_leases).await;
    nodes[0].add_service("a", "oldest").await;
    let addrs: Vec<String> = nodes.iter().map(|n| n.addr.to_string()).collect();
    let client = flynn_discoverd_client::Client::from_list(&addrs.join(",")).unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let mut heartbeats = tokio::task::JoinSet::new();
    for number in 0..20 {
        let (client, done) = (client.clone(), done.clone());
        heartbeats.spawn(async move {
            while !done.load(Ordering::Relaxed) {
                client.put_instance("a", &instance(number)).await.unwrap();
                tokio::time::sleep(TTL / 4).await;
            }
        });
    }
    eventually("all are registered", || async {
        let count = nodes[0].instances("a").await.len();
        if count == 20 { Ok(()) } else { Err(count.to_string()) }
    })
    .await;
    for _ in 0..4 {
        let position = leader_of(&nodes).await;
        let leader = nodes.remove(position);
        let mut events = nodes[0].events("/services/a/instances").await;
        events.kinds(20).await;
        let at = leader.addr;
        let (host, directory) = leader.stop().await;
        let others: Vec<SocketAddr> = nodes.iter().map(|n| n.addr).collect();
        nodes[0].wait_for_leader().await;
        let node = node_with(&host, TcpListener::bind(at).await.unwrap(), directory, &others, short_leases).await;
        wait_for_service(&node, "a").await;
        // Wait longer than a lease lasts after an election.
        let silent = tokio::time::timeout(TTL * 5 / 2, events.next()).await;
        assert!(silent.is_err(), "{silent:?}");
        nodes.push(node);
    }
    done.store(true, Ordering::Relaxed);
    while let Some(heartbeat) = heartbeats.join_next().await {
        heartbeat.unwrap();
    }
}
