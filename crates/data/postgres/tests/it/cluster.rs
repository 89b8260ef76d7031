//! Replication guarantees of three peers that join, leave and are killed.

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, IdKey, PeerId, Role};
use sqlx::{Connection as _, Executor as _};

use crate::rig::{Cluster, Node, SERVICE, wait_timeout};
use crate::writer::Writer;

fn id(instance: &Instance) -> PeerId {
    IdKey("POSTGRES_ID".to_owned()).peer(instance)
}

async fn state(cluster: &Cluster) -> ClusterState {
    ClusterState::from_meta(&cluster.client.meta(SERVICE).await.unwrap().unwrap()).unwrap().unwrap()
}

async fn three_peers() -> (Cluster, Vec<Node>) {
    let cluster = Cluster::new().await;
    let nodes = start_three(&cluster).await;
    (cluster, nodes)
}

/// Starts volumes 1 to 3 as primary, sync and async, and creates the writers' table.
pub(crate) async fn start_three(cluster: &Cluster) -> Vec<Node> {
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(cluster.start(number, number, false).await);
        // Register them in order, because age determines the role.
        cluster.client.wait_for_instances(SERVICE, number.into(), wait_timeout()).await.unwrap();
    }
    nodes[0].wait_until_writable().await;
    nodes[0].connect().await.execute("CREATE TABLE written (n bigint)").await.unwrap();
    for (node, role) in nodes.iter().zip([Role::Primary, Role::Sync, Role::Async]) {
        wait_until_replicating(node, role).await;
    }
    nodes
}

/// Asserts that all peers have every acknowledged row.
async fn assert_nothing_lost(acknowledged: &[i64], primary: &Node, others: &[Node]) {
    let present = rows(primary).await.unwrap();
    assert_eq!(missing(acknowledged, &present), [0; 0]);
    for other in others {
        wait_for_rows(other, present.len()).await;
    }
}

/// Waits until a peer has its role and its downstream, if any, has caught up.
async fn wait_until_replicating(node: &Node, role: Role) {
    node.wait_until(&format!("it is {role}"), |status| {
        let (Some(peer), Some(database)) = (&status.peer, &status.database) else { return false };
        let served = database
            .config
            .as_ref()
            .is_some_and(|config| config.downstream.as_ref().map(id) == database.synced_downstream.as_ref().map(id));
        peer.role == role && database.running && peer.retry_pending.is_none() && served
    })
    .await;
}

async fn rows(node: &Node) -> Result<Vec<i64>, sqlx::Error> {
    let mut connection = sqlx::PgConnection::connect_with(&node.options()).await?;
    sqlx::query_scalar("SELECT n FROM written ORDER BY n").fetch_all(&mut connection).await
}

async fn wait_for_state(cluster: &Cluster, what: &str, condition: impl Fn(&ClusterState) -> bool) {
    let waiting = async {
        while !condition(&state(cluster).await) {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(wait_timeout(), waiting).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

async fn setting(node: &Node, name: &str) -> String {
    sqlx::query_scalar(sqlx::AssertSqlSafe(format!("SHOW {name}"))).fetch_one(&mut node.connect().await).await.unwrap()
}

/// Waits until a setting has a value. The server may restart meanwhile.
pub(crate) async fn wait_for_setting(node: &Node, name: &str, expected: &str) {
    let mut last = None;
    let waiting = async {
        while last.as_deref() != Some(expected) {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            if let Ok(mut connection) = sqlx::PgConnection::connect_with(&node.options()).await {
                let show = sqlx::AssertSqlSafe(format!("SHOW {name}"));
                last = sqlx::query_scalar::<_, String>(show).fetch_one(&mut connection).await.ok();
            }
        }
    };
    let waited = tokio::time::timeout(wait_timeout(), waiting).await;
    assert!(waited.is_ok(), "{name} of {} is {last:?} instead of {expected}", node.instance.addr);
}

/// Waits until a standby has at least `count` rows.
async fn wait_for_rows(node: &Node, count: usize) {
    let waiting = async {
        // Connections fail while it restarts from a copy.
        while rows(node).await.map_or(0, |rows| rows.len()) < count {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(wait_timeout(), waiting)
        .await
        .unwrap_or_else(|_| panic!("{} has not {count} rows", node.instance.addr));
}

fn missing(acknowledged: &[i64], rows: &[i64]) -> Vec<i64> {
    acknowledged.iter().copied().filter(|number| rows.binary_search(number).is_err()).collect()
}

/// The primary is killed while clients write, then rejoins.
#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_commit_is_lost_when_the_primary_dies() {
    let (cluster, mut nodes) = three_peers().await;
    let sync = id(&state(&cluster).await.sync.unwrap());
    assert_eq!(setting(&nodes[0], "synchronous_standby_names").await, format!("\"{sync}\""));
    assert_eq!(setting(&nodes[0], "synchronous_commit").await, "on");
    nodes[0].connect().await.execute("INSERT INTO written SELECT -n FROM generate_series(1, 100) n").await.unwrap();
    for node in &nodes[1..] {
        wait_for_rows(node, 100).await;
        let refused = node.connect().await.execute("INSERT INTO written VALUES (0)").await.unwrap_err();
        assert_eq!(refused.as_database_error().and_then(|err| err.code()).as_deref(), Some("25006"));
    }
    let (second, third) = (nodes[1].pid(), nodes[2].pid());

    let writer = Writer::start(nodes.iter().map(Node::options).collect());
    writer.wait_for_commits(200).await;
    nodes.remove(0).kill().await;
    nodes[0].wait_until_writable().await;
    writer.wait_for_commits(100).await;
    let acknowledged = writer.stop().await;
    wait_until_replicating(&nodes[0], Role::Primary).await;
    assert_nothing_lost(&acknowledged, &nodes[0], &nodes[1..]).await;
    assert_eq!((nodes[0].pid(), nodes[1].pid()), (second, third), "no server was started again");

    // The old primary joins again by itself.
    let deposed = state(&cluster).await;
    assert_eq!((deposed.generation, deposed.deposed.len()), (2, 1));
    let old = cluster.start(1, 4, false).await;
    wait_until_replicating(&old, Role::Async).await;
    let rejoined = state(&cluster).await;
    assert_eq!((rejoined.generation, rejoined.asyncs.len(), rejoined.deposed.len()), (2, 1, 0));
    wait_for_rows(&old, rows(&nodes[0]).await.unwrap().len()).await;
    for node in nodes.into_iter().chain([old]) {
        node.stop().await;
    }
}

/// The async becomes the sync and switches its upstream; the old sync rejoins.
#[tokio::test(flavor = "multi_thread")]
async fn commits_continue_when_the_sync_dies_and_the_async_replaces_it() {
    let (cluster, mut nodes) = three_peers().await;
    let (first, third) = (nodes[0].pid(), nodes[2].pid());
    let writer = Writer::start(vec![nodes[0].options()]);
    writer.wait_for_commits(100).await;

    // An operator is changing the password. That transaction cannot end without a sync, so the primary must not wait for it.
    let mut rotation = nodes[0].connect().await;
    rotation.execute("BEGIN; ALTER ROLE flynn PASSWORD 'next'").await.unwrap();

    nodes.remove(1).kill().await;
    wait_for_state(&cluster, "there is a new sync", |state| state.generation == 2).await;
    writer.wait_for_commits(100).await;
    wait_until_replicating(&nodes[1], Role::Sync).await;
    assert_eq!((nodes[0].pid(), nodes[1].pid()), (first, third), "no server was started again");
    let second = cluster.start(2, 5, false).await;
    wait_until_replicating(&second, Role::Async).await;
    writer.wait_for_commits(50).await;
    let acknowledged = writer.stop().await;
    nodes.push(second);
    assert_nothing_lost(&acknowledged, &nodes[0], &nodes[1..]).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_of_all_peers_loses_nothing_and_they_come_back_at_other_addresses() {
    let (cluster, nodes) = three_peers().await;
    let writer = Writer::start(nodes.iter().map(Node::options).collect());
    writer.wait_for_commits(100).await;
    for node in nodes {
        node.kill().await;
    }
    let acknowledged = writer.stop().await;
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(cluster.start(number, number + 10, false).await);
    }
    nodes[0].wait_until_writable().await;
    for (node, role) in nodes.iter().zip([Role::Primary, Role::Sync, Role::Async]) {
        wait_until_replicating(node, role).await;
    }
    let state = state(&cluster).await;
    let addresses: Vec<_> = state.members().map(|member| member.addr.clone()).collect();
    assert_eq!((state.generation, addresses), (1, nodes.iter().map(|node| node.instance.addr.clone()).collect()));
    assert_nothing_lost(&acknowledged, &nodes[0], &nodes[1..]).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_while_max_connections_changes_on_all_peers() {
    let (cluster, nodes) = three_peers().await;
    let writer = Writer::start(nodes.iter().map(Node::options).collect());
    let primary = flynn_sirenia_client::Client::of(&nodes[0].instance).unwrap();
    for (version, expected) in (1..).zip(["600", "100", "50", "400"]) {
        let mut tunables = primary.tunables().await.unwrap();
        tunables.version = version;
        tunables.data.insert("max_connections".into(), expected.into());
        primary.set_tunables(&tunables).await.unwrap();
        writer.wait_for_commits(50).await;
        for node in &nodes {
            wait_for_setting(node, "max_connections", expected).await;
        }
        writer.wait_for_commits(50).await;
    }
    assert_eq!(state(&cluster).await.generation, 1, "nobody was replaced");
    let acknowledged = writer.stop().await;
    assert_nothing_lost(&acknowledged, &nodes[0], &nodes[1..]).await;
    for node in nodes {
        node.stop().await;
    }
}

/// A sync that cannot write, but stays, would block every commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_whose_volume_is_full_leaves_and_joins_again_when_there_is_space() {
    let cluster = Cluster::new().await;
    let volume = cluster.small_volume(2, 400);
    let mut nodes = start_three(&cluster).await;
    let writer = Writer::start(vec![nodes[0].options()]);
    writer.wait_for_commits(50).await;
    let filler = volume.fill(20);
    let full = nodes.remove(1).wait_until_failed().await;
    assert!(full.to_string().contains("the volume has only"), "{full}");
    wait_for_state(&cluster, "there is a new sync", |state| state.generation == 2).await;
    writer.wait_for_commits(50).await;
    let again = cluster.start(2, 5, false).await.wait_until_failed().await;
    assert!(again.to_string().contains("the volume has only"), "{again}");
    std::fs::remove_file(filler).unwrap();
    let second = cluster.start(2, 6, false).await;
    wait_until_replicating(&second, Role::Async).await;
    let acknowledged = writer.stop().await;
    nodes.push(second);
    assert_nothing_lost(&acknowledged, &nodes[0], &nodes[1..]).await;
    for node in nodes {
        node.stop().await;
    }
}
