//! The peers keep the log for a bucket that is away, within a limit.

use flynn_sirenia_client::Client;
use flynn_test_appliance::wait_until;
use sqlx::{AssertSqlSafe, Executor as _};

use crate::cluster::{start_three, wait_for_setting};
use crate::rig::{Cluster, Node};

fn client(node: &Node) -> Client {
    Client::of(&node.instance).unwrap()
}

async fn wait_for(node: &Node, condition: &str) {
    let mut sql = node.connect().await;
    let query = format!("SELECT {condition}");
    wait_until(condition, async || {
        sqlx::query_scalar::<_, bool>(AssertSqlSafe(query.clone())).fetch_one(&mut sql).await.unwrap().then_some(())
    })
    .await;
}

async fn hold(nodes: &[Node], position: Option<u64>) {
    for node in nodes {
        client(node).hold_log(position).await.unwrap();
    }
    wait_for_slots(nodes, position.is_some()).await;
}

async fn wait_for_slots(nodes: &[Node], exists: bool) {
    for node in nodes {
        wait_for(
            node,
            &format!("{exists} = EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'flynn_archive')"),
        )
        .await;
    }
}

/// Writes segments of 16 MB on the first node, and lets each node drop the log that it does not need.
async fn write_segments(nodes: &[Node], count: u32) {
    let mut primary = nodes[0].connect().await;
    for _ in 0..count {
        primary.execute("INSERT INTO written VALUES (1); SELECT pg_switch_wal()").await.unwrap();
    }
    primary.execute("CHECKPOINT").await.unwrap();
    primary.execute("INSERT INTO written VALUES (1)").await.unwrap();

    let end: String =
        sqlx::query_scalar("SELECT pg_current_wal_flush_lsn()::text").fetch_one(&mut primary).await.unwrap();
    for standby in &nodes[1..] {
        wait_for(standby, &format!("pg_last_wal_replay_lsn() >= '{end}'")).await;
        standby.connect().await.execute("CHECKPOINT").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_waits_for_a_bucket_that_is_away_across_a_failover_up_to_a_tenth_of_the_disk() {
    let mut cluster = Cluster::new().await;
    cluster.quotas.disk_reserve_bytes = Some(50 << 20);
    let _disks = [1, 2, 3].map(|number| cluster.small_volume(number, 1500));
    let mut nodes = start_three(&cluster).await;

    let mut tunables = client(&nodes[0]).tunables().await.unwrap();
    tunables.version += 1;
    for (name, value) in [("wal_keep_size", "16MB"), ("max_slot_wal_keep_size", "48MB")] {
        tunables.data.insert(name.into(), value.into());
    }
    client(&nodes[0]).set_tunables(&tunables).await.unwrap();
    for node in &nodes {
        wait_for_setting(node, "wal_keep_size", "16MB").await;
    }

    let archived = client(&nodes[0]).mark_log().await.unwrap();
    hold(&nodes, Some(archived.position)).await;
    for node in &nodes {
        wait_for_setting(node, "max_slot_wal_keep_size", "150MB").await;
    }
    write_segments(&nodes, 5).await;

    nodes.remove(0).stop().await;
    nodes[0].wait_until_writable().await;
    write_segments(&nodes, 1).await;
    let primary = client(&nodes[0]);
    assert!(primary.continues_log(&archived.origin, archived.position).await.unwrap());

    // The bucket stays away.
    write_segments(&nodes, 5).await;
    wait_for_slots(&nodes, false).await;
    write_segments(&nodes, 1).await;
    let next = primary.mark_log().await.unwrap();
    assert!(next.oldest > archived.position, "{next:?} after {archived:?}");

    // A new series begins and advances, and then the destination is removed.
    hold(&nodes, Some(next.position)).await;
    write_segments(&nodes, 1).await;
    let position = primary.mark_log().await.unwrap().position;
    hold(&nodes, Some(position)).await;
    for node in &nodes {
        let slot = "SELECT restart_lsn - '0/0' FROM pg_replication_slots WHERE slot_name = 'flynn_archive'";
        wait_for(node, &format!("({slot}) = {position}")).await;
    }

    hold(&nodes, None).await;
    for node in &nodes {
        wait_for_setting(node, "max_slot_wal_keep_size", "48MB").await;
    }
    for node in nodes {
        node.stop().await;
    }
}
