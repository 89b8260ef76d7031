//! A careless app shares the server with others.

use std::time::{Duration, Instant};

use flynn_sirenia_client::Client;
use flynn_types::database::{DatabaseLimits, DatabaseUsage, ReachedLimit};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection};

use crate::cluster::wait_for_setting;
use crate::rig::{Cluster, Node, wait_timeout};

const MB: u64 = 1 << 20;
/// Would write ten gigabytes.
const ENDLESS_INSERT: &str =
    "INSERT INTO things SELECT repeat('x', 1000) FROM (SELECT generate_series(1, 10000000)) rows";
const SMALL_INSERT: &str = "INSERT INTO things VALUES ('one')";

struct App {
    name: String,
    options: PgConnectOptions,
    primary: Client,
}

impl App {
    /// Creates a database as releases without limits did.
    async fn existing(node: &Node, name: &str) -> Self {
        node.wait_until_writable().await;
        let mut admin = node.connect().await;
        for statement in
            [format!("CREATE ROLE {name} LOGIN PASSWORD 'x'"), format!("CREATE DATABASE {name} OWNER {name}")]
        {
            admin.execute(AssertSqlSafe(statement)).await.unwrap();
        }
        let app = Self::at(node, name);
        app.run("CREATE TABLE things (name text); CREATE TABLE spare ()").await.unwrap();
        app.usage().await;
        app
    }

    async fn new(node: &Node, name: &str) -> Self {
        let app = Self::existing(node, name).await;
        app.limit(|_| {}).await;
        app
    }

    fn at(node: &Node, name: &str) -> Self {
        let options = node.options().username(name).password("x").database(name);
        Self { name: name.to_owned(), options, primary: Client::of(&node.instance).unwrap() }
    }

    async fn limit(&self, change: impl FnOnce(&mut DatabaseLimits)) {
        let mut limits = DatabaseLimits::default();
        change(&mut limits);
        self.primary.set_limits(&self.name, &limits).await.unwrap();
    }

    async fn usage(&self) -> DatabaseUsage {
        self.primary.usage(&self.name).await.unwrap()
    }

    async fn run(&self, sql: &'static str) -> Result<(), String> {
        let mut connection = PgConnection::connect_with(&self.options).await.map_err(|err| err.to_string())?;
        // A commit waits for ever once the sync's disk is full.
        let result = tokio::time::timeout(wait_timeout() * 2, connection.execute(sql)).await.expect(sql);
        result.map_err(|err| err.to_string())?;
        connection.close().await.map_err(|err| err.to_string())
    }

    /// Repeats a statement until it succeeds, or until it fails with this message.
    async fn wait_for(&self, sql: &'static str, expected: Result<(), &str>) {
        let deadline = Instant::now() + wait_timeout();
        loop {
            match (self.run(sql).await, expected) {
                (Ok(()), Ok(())) => return,
                (Err(message), Err(expected)) if message.contains(expected) => return,
                (result, _) => assert!(Instant::now() < deadline, "{sql}: {result:?}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Opens connections until one is refused.
    async fn leak(&self) -> Vec<PgConnection> {
        let mut connections = Vec::new();
        loop {
            match PgConnection::connect_with(&self.options).await {
                Ok(connection) => connections.push(connection),
                Err(err) if err.to_string().contains("too many connections for role") => return connections,
                Err(err) => panic!("{err}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn apps_that_leak_connections_leave_room_for_the_others() {
    let mut cluster = Cluster::new().await;
    cluster.quotas.app_connections = 10;
    cluster.quotas.reserved_connections = Some(470);
    let node = cluster.start(1, 1, true).await;
    let old = App::existing(&node, "older").await;
    let new = App::new(&node, "newer").await;

    let leaked_by_old = old.leak().await;
    assert_eq!(leaked_by_old.len(), 30, "the default does not apply to an existing app, but the reserve does");
    let leaked_by_new = new.leak().await;
    assert_eq!(leaked_by_new.len(), 10);

    let deadline = Instant::now() + wait_timeout();
    while old.usage().await.connections > 20 {
        assert!(Instant::now() < deadline, "the larger app gives way");
    }
    assert_eq!(old.usage().await.reached_limits, [ReachedLimit::Connections]);
    assert_eq!(new.usage().await.connections, 10);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_needs_too_much_memory_fails_alone() {
    let mut cluster = Cluster::new().await;
    cluster.quotas.query_memory_bytes = 128 * MB;
    let node = cluster.start(1, 1, true).await;
    let app = App::new(&node, "shop").await;
    let mut connection = PgConnection::connect_with(&app.options).await.unwrap();

    let err = connection.execute("SELECT length(repeat('x', 200000000))").await.unwrap_err();

    assert!(err.to_string().contains("out of memory"), "{err}");
    connection.execute(SMALL_INSERT).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_beside_large_buffers_leave_the_free_memory_to_a_query() {
    let mut cluster = Cluster::new().await;
    cluster.quotas.server_memory_bytes = 4096 * MB;
    cluster.quotas.app_connections = 120;
    let node = cluster.start(1, 1, true).await;
    let app = App::new(&node, "shop").await;

    // If every connection had read all of these buffers, the page tables would take most of the remaining gigabyte.
    let mut tunables = app.primary.tunables().await.unwrap();
    tunables.version += 1;
    tunables.data.insert("shared_buffers".into(), "3GB".into());
    app.primary.set_tunables(&tunables).await.unwrap();
    wait_for_setting(&node, "shared_buffers", "3GB").await;
    node.wait_until_writable().await;
    let mut connections = app.leak().await;

    // Each row allocates 30 MB, and holds them while the guard measures.
    let query = "SELECT length(repeat('x', 30000000 + n)), pg_sleep(0.15) FROM generate_series(1, 10) n";
    connections[0].execute(query).await.unwrap();

    assert!(!app.usage().await.reached_limits.contains(&ReachedLimit::Memory));
    drop(connections);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_files_are_limited_for_one_query_and_for_twenty_together() {
    let cluster = Cluster::new().await;
    let node = cluster.start(1, 1, true).await;
    let app = App::new(&node, "shop").await;
    app.limit(|limits| limits.temp_bytes = Some(8 * MB)).await;

    let err = app.run("SELECT count(*) FROM generate_series(1, 5000000)").await.unwrap_err();
    assert!(err.contains("exceeds temp_file_limit"), "{err}");

    // Each query keeps a file of 5 MB for as long as the lock is held.
    let mut holder = PgConnection::connect_with(&app.options).await.unwrap();
    holder.execute("SELECT pg_advisory_lock(1)").await.unwrap();
    let query = "SELECT pg_advisory_lock_shared(1) FROM generate_series(1, 400000) LIMIT 1";
    let mut queries: FuturesUnordered<_> = (0..20).map(|_| app.run(query)).collect();
    for _ in 0..19 {
        let result = tokio::time::timeout(wait_timeout(), queries.next()).await.expect("a query is cancelled");
        result.unwrap().unwrap_err();
    }
    assert_eq!(app.usage().await.reached_limits, [ReachedLimit::TempFiles]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stderr, reason = "the manual quotes this figure")]
async fn a_database_above_its_size_refuses_rows_until_it_is_cleaned_up() {
    let cluster = Cluster::new().await;
    let node = cluster.start(1, 1, true).await;
    let app = App::new(&node, "shop").await;
    app.run("ALTER TABLE things SET (autovacuum_enabled = off)").await.unwrap();
    app.limit(|limits| limits.size_bytes = Some(50 * MB)).await;

    app.run(ENDLESS_INSERT).await.unwrap_err();
    app.wait_for(SMALL_INSERT, Err("has reached its size limit")).await;
    eprintln!("overshoot: {} MB", app.usage().await.size_bytes / MB - 50);

    for refused in [
        "UPDATE things SET name = ''",
        "CREATE TABLE more AS SELECT 1",
        "ALTER TABLE things DISABLE TRIGGER ALL",
        "COMMENT ON ROLE shop IS NULL",
    ] {
        assert!(app.run(refused).await.is_err(), "{refused}");
    }
    let url = format!("postgres://shop:x@{}/shop", node.instance.addr);
    let dump = tokio::process::Command::new("pg_dump").arg(url).output().await.unwrap();
    let dump = String::from_utf8(dump.stdout).unwrap();
    assert!(dump.contains("CREATE TABLE public.things") && !dump.contains("flynn_refuse"), "{dump}");

    // The next peer knows of the block only from the database.
    node.stop().await;
    let node = cluster.start(1, 2, true).await;
    node.wait_until_writable().await;
    let app = App::at(&node, "shop");
    assert_eq!(app.usage().await.reached_limits, [ReachedLimit::Size]);
    app.run("SELECT count(*) FROM things; DELETE FROM things; DROP TABLE spare; TRUNCATE things").await.unwrap();
    app.wait_for(SMALL_INSERT, Ok(())).await;
    app.run("CREATE TABLE more ()").await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_insert_stops_before_the_smaller_disk_of_the_sync_is_full() {
    let cluster = Cluster::new().await;
    let _volume = cluster.small_volume(2, 900);
    let primary = cluster.start(1, 1, false).await;
    cluster.client.wait_for_instances(crate::rig::SERVICE, 1, wait_timeout()).await.unwrap();
    let sync = cluster.start(2, 2, false).await;
    let careless = App::existing(&primary, "careless").await;
    let careful = App::new(&primary, "careful").await;
    careless.run("ALTER TABLE things SET (autovacuum_enabled = off)").await.unwrap();

    careless.run(ENDLESS_INSERT).await.unwrap_err();

    careless.wait_for(SMALL_INSERT, Err("was filling the server's disk")).await;
    careful.run(SMALL_INSERT).await.unwrap();
    careless.run("TRUNCATE things").await.unwrap();
    careless.wait_for(SMALL_INSERT, Ok(())).await;
    primary.stop().await;
    sync.stop().await;
}
