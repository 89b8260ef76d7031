use std::io::Write as _;

use flynn_test_appliance::{Engine as _, Writers, scenarios, wait_until};
use tokio::task::JoinSet;

use crate::{Cluster, Session};

#[tokio::test]
async fn scaling_out_and_switching_over_lose_nothing() {
    let mut cluster = scenarios::planned_changes::<Session>().await;
    scenarios::switch_over_during_transactions(&mut cluster).await;
}

#[tokio::test]
async fn commits_survive_kills() {
    scenarios::kills::<Session>().await;
}

#[tokio::test]
async fn commits_survive_freezes() {
    scenarios::freezes::<Session>().await;
}

#[tokio::test]
async fn partitions_lose_no_promised_write() {
    scenarios::partitions::<Session>().await;
}

#[tokio::test]
async fn commits_that_are_only_in_a_torn_relay_log_survive() {
    let (mut cluster, roles) = Cluster::of_three().await;
    let mut app = Session::connect(cluster.ip(roles.primary)).await.unwrap();
    let mut sync = Session::root(&cluster, roles.sync).await;
    wait_until("the sync applies nothing", async || sync.query("LOCK TABLES numbers READ").await.ok()).await;
    for number in 0..100 {
        assert!(app.write(number, true).await);
    }
    // This transaction spans several files of the log. The next one has no commit event.
    app.query("CREATE TABLE large (n INT PRIMARY KEY) SELECT seq AS n, REPEAT('x', 1000000) FROM seq_1_to_20")
        .await
        .unwrap();
    app.query("RENAME TABLE large TO renamed").await.unwrap();

    cluster.kill(&[1, 2, 3]).await;
    let volume = cluster.volume(roles.sync);
    let index = std::fs::read_to_string(volume.join("db/relay/relay.index")).unwrap();
    let last = volume.join(index.lines().last().unwrap().strip_prefix("/data/").unwrap());
    std::fs::File::options().append(true).open(last).unwrap().write_all(&[1; 25]).unwrap();
    cluster.start(roles.sync);
    cluster.start(roles.last);

    cluster.wait_until_writable(roles.sync).await;
    let mut app = Session::connect(cluster.ip(roles.sync)).await.unwrap();
    assert_eq!(app.read().await.unwrap().len(), 100);
    assert_eq!(app.query("SELECT COUNT(*) FROM renamed").await.unwrap(), "20");
}

/// Starts statements on a primary that has no sync, and waits until all are stuck. Each task returns its result.
async fn start_waiting(cluster: &Cluster, primary: u8, statements: &[&'static str]) -> JoinSet<Result<String, String>> {
    let mut root = Session::root(cluster, primary).await;
    let mut tasks = JoinSet::new();
    for &statement in statements {
        let mut app = Session::connect(cluster.ip(primary)).await.unwrap();
        tasks.spawn(async move { app.query(statement).await });
        let state = if tasks.len() == 1 { "%semi-sync%" } else { "%" };
        let query = format!(
            "SELECT id FROM information_schema.processlist WHERE info = '{statement}' AND state LIKE '{state}'"
        );
        wait_until("the statement waits", async || root.query(&query).await.ok().filter(|id| !id.is_empty())).await;
    }
    tasks
}

#[tokio::test]
async fn a_primary_acknowledges_nothing_that_no_sync_has() {
    let (mut cluster, roles) = Cluster::of_three().await;
    cluster.freeze(roles.last);
    let mut sync = Session::root(&cluster, roles.sync).await;
    wait_until("the sync has the table", async || sync.read().await).await;

    // The primary fences itself, and names the frozen async as its sync.
    cluster.freeze(roles.sync);
    let inserts = ["INSERT INTO numbers VALUES (0)", "INSERT INTO numbers VALUES (9000001)"];
    let waiting = start_waiting(&cluster, roles.primary, &inserts).await;
    cluster.kill(&[roles.sync]).await;

    for result in waiting.join_all().await {
        result.unwrap_err();
    }
    cluster.thaw(roles.last);
    cluster.wait_until_writable(roles.primary).await;
}

#[tokio::test]
async fn a_deposed_primary_gives_up_a_schema_change_that_it_never_acknowledged() {
    let (mut cluster, roles) = Cluster::of_three().await;
    cluster.kill(&[roles.last, roles.sync]).await;
    let waiting =
        start_waiting(&cluster, roles.primary, &["CREATE TABLE stray (n INT)", "INSERT INTO numbers VALUES (0)"]).await;

    cluster.stop(roles.primary).await;
    for result in waiting.join_all().await {
        result.unwrap_err();
    }
    cluster.start(roles.sync);
    cluster.start(roles.last);
    let writers = Writers::start(&cluster, true).await;
    cluster.start(roles.primary);

    writers.verify(&cluster).await;
    assert_eq!(Session::root(&cluster, roles.primary).await.query("SHOW TABLES").await.unwrap(), "numbers");
}

#[tokio::test]
async fn a_sync_that_cannot_apply_a_commit_takes_a_copy() {
    let (cluster, roles) = Cluster::of_three().await;
    let writers = Writers::start(&cluster, true).await;

    let mut sync = Session::root(&cluster, roles.sync).await;
    wait_until("the table is gone", async || sync.query("SET sql_log_bin = OFF; DROP TABLE numbers").await.ok()).await;

    wait_until("the table is back", async || Session::connect(cluster.ip(roles.sync)).await?.read().await).await;
    writers.verify(&cluster).await;
    assert_eq!(cluster.log(roles.sync).matches("starting from a copy").count(), 2, "one further copy is enough");
}

#[tokio::test]
async fn a_copy_of_a_standby_with_a_prepared_transaction_catches_up() {
    let (mut cluster, roles) = Cluster::of_three().await;
    cluster.kill(&[roles.last]).await;
    let mut sync = Session::root(&cluster, roles.sync).await;
    wait_until("the first row is locked", async || sync.query("BEGIN; INSERT INTO numbers VALUES (1)").await.ok())
        .await;
    let mut app = Session::connect(cluster.ip(roles.primary)).await.unwrap();
    assert!(app.write(1, true).await && app.write(2, true).await);
    let waiting = "SELECT id FROM information_schema.processlist WHERE state LIKE 'Waiting for prior transaction%'";
    wait_until("the second row is prepared", async || sync.query(waiting).await.ok().filter(|id| !id.is_empty())).await;

    cluster.start(4);
    wait_until("the copy starts", async || cluster.log(4).find("starting from a copy")).await;
    sync.query("ROLLBACK").await.unwrap();

    let mut copy = Session::root(&cluster, 4).await;
    wait_until("the copy has both rows", async || copy.read().await.filter(|rows| rows.len() == 2)).await;
}
