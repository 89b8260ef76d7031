//! Fencing, on databases that the tests configure directly, without a cluster.

use std::time::Duration;

use flynn_postgres::{Account, Postgres, Settings, WalPosition};
use flynn_sirenia::{Database as _, FenceFailure};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Config, IdKey, PeerId, Role};
use sqlx::Executor as _;
use sqlx::postgres::PgConnection;
use sqlx::{Connection as _, postgres::PgConnectOptions};

use crate::rig::{PASSWORD, address, connect_options, open_to_all, wait_timeout};
use crate::writer::Writer;

const KEY: &str = "POSTGRES_ID";

fn instance(last: u8) -> Instance {
    let meta = [(KEY.to_owned(), format!("peer{last}"))].into();
    Instance::new("tcp", &format!("{}:5432", address(last)), meta)
}

fn options(last: u8) -> PgConnectOptions {
    connect_options(&address(last).to_string(), 5432)
}

struct TestDatabase {
    database: Postgres,
    _volume: tempfile::TempDir,
}

async fn database(last: u8) -> TestDatabase {
    let volume = tempfile::tempdir().unwrap();
    open_to_all(volume.path());
    let settings = Settings {
        certificate: None,
        size: flynn_postgres::ServerSize::Standard,
        volume: volume.path().join("data"),
        listen: address(last).into(),
        port: 5432,
        password: PASSWORD.into(),
        account: Account::of_server().unwrap(),
    };
    let database = Postgres::open(settings, PeerId(format!("peer{last}")), IdKey(KEY.to_owned())).await.unwrap();
    TestDatabase { database, _volume: volume }
}

/// Peer 1 leads a generation with peer 2 as its sync, or alone.
fn state(generation: u64, init_wal: &str, singleton: bool) -> ClusterState {
    let sync = (!singleton).then(|| instance(2));
    let init_wal = init_wal.to_owned();
    ClusterState { generation, singleton, init_wal, primary: Some(instance(1)), sync, ..ClusterState::default() }
}

fn primary_config(state: &ClusterState) -> Config {
    Config { role: Role::Primary, downstream: state.sync.clone(), state: Some(state.clone()), ..Config::default() }
}

fn sync_config(state: &ClusterState) -> Config {
    Config { role: Role::Sync, upstream: state.primary.clone(), state: Some(state.clone()), ..Config::default() }
}

async fn configure(peer: &TestDatabase, config: &Config) {
    let configuring = async {
        while peer.database.configure(config).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(wait_timeout(), configuring).await.expect("it is configured");
}

async fn open(peer: &TestDatabase, config: &Config) {
    peer.database.caught_up(config).await.unwrap();
    peer.database.open().await.unwrap();
}

/// A fenced primary acknowledges nothing, a fenced standby receives nothing, and all acknowledged commits lie before
/// the position that the fence returns.
#[tokio::test(flavor = "multi_thread")]
async fn fences_hold_until_the_next_configuration() {
    let (primary, sync) = (database(1).await, database(2).await);
    let first = state(1, "0/00000000", false);
    configure(&primary, &primary_config(&first)).await;
    let mut client = PgConnection::connect_with(&options(1)).await.unwrap();
    let refused = client.execute("CREATE TABLE written (n bigint)").await.unwrap_err();
    assert_eq!(refused.as_database_error().and_then(|err| err.code()).as_deref(), Some("25006"));
    configure(&sync, &sync_config(&first)).await;
    open(&primary, &primary_config(&first)).await;
    client.execute("CREATE TABLE written (n bigint)").await.unwrap();

    let writer = Writer::start(vec![options(1)]);
    writer.wait_for_commits(50).await;
    let far: WalPosition = "9@0/0".parse().unwrap();
    assert!(matches!(primary.database.fence(&far).await, Err(FenceFailure::Behind(_))));
    writer.wait_for_commits(10).await;
    let end = primary.database.fence(&WalPosition::default()).await.unwrap();
    let count = writer.count();
    // Leave time for a commit to be wrongly acknowledged.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!(writer.count(), count, "acknowledged in spite of the fence");
    assert_eq!(end.generation, 1);

    // The next generation, with the same sync.
    let second = state(2, &end.to_string(), false);
    configure(&primary, &primary_config(&second)).await;
    open(&primary, &primary_config(&second)).await;
    configure(&sync, &sync_config(&second)).await;
    writer.wait_for_commits(50).await;

    // A commit needs the sync.
    let at = sync.database.fence(&end).await.unwrap();
    assert_eq!(at.generation, 2, "it has the record of the generation: {at}");
    let count = writer.count();
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!(writer.count(), count, "acknowledged without the sync");
    assert_eq!(sync.database.info().await.xlog, at.to_string(), "it receives nothing");
    // The sync takes over and has all acknowledged commits.
    let acknowledged = writer.stop().await;
    let alone = ClusterState { primary: Some(instance(2)), ..state(3, &at.to_string(), true) };
    configure(&sync, &primary_config(&alone)).await;
    sync.database.open().await.unwrap();
    let mut client = PgConnection::connect_with(&options(2)).await.unwrap();
    let present: Vec<i64> = sqlx::query_scalar("SELECT n FROM written").fetch_all(&mut client).await.unwrap();
    let lost: Vec<_> = acknowledged.iter().filter(|number| !present.contains(number)).collect();
    assert!(lost.is_empty(), "{lost:?}");

    // The old primary's log has commits that were never acknowledged: it follows with a copy.
    let at = sync.database.fence(&at).await.unwrap();
    let fourth =
        ClusterState { primary: Some(instance(2)), sync: Some(instance(1)), ..state(4, &at.to_string(), false) };
    configure(&sync, &primary_config(&fourth)).await;
    configure(&primary, &sync_config(&fourth)).await;
    tokio::time::timeout(wait_timeout(), open(&sync, &primary_config(&fourth)))
        .await
        .expect("the old primary has everything");
    client.execute("INSERT INTO written VALUES (0)").await.unwrap();
    assert_eq!(primary.database.fence(&at).await.unwrap().generation, 4);
    let mut client = PgConnection::connect_with(&options(1)).await.unwrap();
    let copied: Vec<i64> =
        sqlx::query_scalar("SELECT n FROM written WHERE n > 0").fetch_all(&mut client).await.unwrap();
    assert_eq!(copied, present);
    for peer in [&primary, &sync] {
        peer.database.configure(&Config { role: Role::None, ..Config::default() }).await.unwrap();
    }
}

/// Turning a singleton into a cluster starts with this fence.
#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_singleton_acknowledges_nothing_more() {
    let peer = database(1).await;
    let alone = state(1, "0/00000000", true);
    configure(&peer, &primary_config(&alone)).await;
    peer.database.open().await.unwrap();
    let mut client = PgConnection::connect_with(&options(1)).await.unwrap();
    client.execute("CREATE TABLE written (n bigint)").await.unwrap();
    let writer = Writer::start(vec![options(1)]);
    writer.wait_for_commits(50).await;
    peer.database.fence(&WalPosition::default()).await.unwrap();
    let count = writer.count();
    tokio::time::sleep(Duration::from_millis(1000)).await;
    assert_eq!(writer.count(), count);
    // The change is abandoned, and the same generation continues.
    configure(&peer, &primary_config(&alone)).await;
    peer.database.open().await.unwrap();
    writer.wait_for_commits(10).await;
    writer.stop().await;

    // It refuses to lead a generation that starts after the end of its WAL.
    let ahead = state(2, "2@F/00000000", true);
    let behind = peer.database.configure(&primary_config(&ahead)).await.unwrap_err();
    assert!(behind.contains("the generation begins at 2@F/00000000: another peer must lead"), "{behind}");
    assert!(!peer.database.info().await.running);
}

/// Another peer may reuse the address of a dead one.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_refuses_a_different_peer_at_the_upstreams_address() {
    let (other, standby) = (database(1).await, database(2).await);
    let alone = state(1, "0/00000000", true);
    configure(&other, &primary_config(&alone)).await;
    let dead_peer = Instance { meta: [(KEY.to_owned(), "gone".to_owned())].into(), ..instance(1) };
    let config = Config { role: Role::Async, upstream: Some(dead_peer), state: Some(alone), ..Config::default() };
    let refused = standby.database.configure(&config).await.unwrap_err();
    assert_eq!(refused, "the peer at the upstream's address is \"peer1\" instead of gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_is_about_to_stop_leaves_less_than_half_a_segment_to_send_again() {
    let (primary, sync) = (database(1).await, database(2).await);
    let first = state(1, "0/00000000", false);
    configure(&primary, &primary_config(&first)).await;
    configure(&sync, &sync_config(&first)).await;
    open(&primary, &primary_config(&first)).await;
    let mut client = PgConnection::connect_with(&options(1)).await.unwrap();
    client.execute("SELECT pg_switch_wal()").await.unwrap();

    // Each round writes 5 MB into a segment of 16 MB.
    for expected_mb in [5, 0] {
        client.execute("SELECT pg_logical_emit_message(true, 'test', repeat('x', 5 << 20))").await.unwrap();
        primary.database.prepare_to_stop().await;

        let offset = "SELECT file_offset >> 20 FROM pg_walfile_name_offset(pg_current_wal_insert_lsn())";
        assert_eq!(sqlx::query_scalar::<_, i32>(offset).fetch_one(&mut client).await.unwrap(), expected_mb);
    }
}
