//! The API while its database fails: errors are retryable, no change is partial, and it recovers on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::{Method, StatusCode};
use flynn_controller::Mode;
use flynn_test_controller::{Controller, Response};
use flynn_test_postgres::{Database, DedicatedServer, Limits, set_read_only};
use flynn_types::controller::{App, Event};
use flynn_types::error::ApiError;
use serde_json::json;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{Connection as _, Executor as _};
use tokio::net::{TcpListener, UnixStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

async fn controller(options: PgConnectOptions) -> Controller {
    let controller = Controller::start_in(Database::at(options), Mode::Standalone, |config| {
        config.request_timeout = Duration::from_secs(15)
    })
    .await;
    controller.app("first").await;
    controller
}

/// Asserts a retryable 503 and returns its message.
#[track_caller]
fn assert_retryable(response: &Response) -> String {
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{}", response.text());
    let error: ApiError = serde_json::from_slice(&response.body).expect("an error in JSON");
    assert!(error.retry, "{}", error.message);
    error.message
}

/// Waits until an app can be created.
async fn wait_until_recovered(controller: &Controller, name: &str) {
    let create_app = async || {
        let response = controller.post("/apps", &json!({ "name": name })).await;
        if response.status == StatusCode::OK { Ok(()) } else { Err(assert_retryable(&response)) }
    };
    flynn_test_support::wait::until("the controller recovers", flynn_test_support::timeout::seconds(120), create_app)
        .await;
}

/// Asserts that every acknowledged app exists, and that each app has exactly one event.
async fn assert_consistent(controller: &Controller, acknowledged: &BTreeSet<String>) {
    let apps: Vec<App> = controller.get("/apps").await.json();
    let names: BTreeSet<_> = apps.iter().map(|app| app.name.clone()).collect();
    let lost: Vec<_> = acknowledged.difference(&names).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    let mut event_counts = BTreeMap::<String, usize>::new();
    for event in controller.events("app").await {
        *event_counts.entry(event.object_id).or_default() += 1;
    }
    let expected: BTreeMap<_, _> = apps.into_iter().map(|app| (app.id, 1)).collect();
    assert_eq!(event_counts, expected, "each app has one event, and each event an app");
}

#[tokio::test]
async fn the_public_health_check_fails_while_the_database_is_down() {
    let mut server = DedicatedServer::start(Limits::default()).await;
    let controller = controller(server.options()).await;
    let wait_for_status = async |status: u16| {
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(60);
        while controller.raw(Method::GET, "/status", &[], "").await.status != status {
            assert!(Instant::now() < deadline, "the health check does not answer {status}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    wait_for_status(200).await;
    server.kill().await;
    wait_for_status(500).await;
    server.start_again().await;
    wait_for_status(200).await;
}

#[tokio::test]
async fn a_server_that_is_killed_under_writes_loses_none_that_was_acknowledged() {
    let mut server = DedicatedServer::start(Limits::default()).await;
    let controller = Arc::new(controller(server.options()).await);
    let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
    let stop = CancellationToken::new();
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let controller = Arc::clone(&controller);
            let acknowledged = Arc::clone(&acknowledged);
            let stop = stop.clone();
            tokio::spawn(async move {
                for number in 0.. {
                    if stop.is_cancelled() {
                        break;
                    }
                    let name = format!("app-{writer}-{number}");
                    let response = controller.post("/apps", &json!({ "name": name })).await;
                    if response.status == StatusCode::OK {
                        acknowledged.lock().unwrap().insert(name);
                    } else {
                        assert_retryable(&response);
                    }
                }
            })
        })
        .collect();
    let wait_for_writes = async |number: usize| {
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(120);
        let goal = acknowledged.lock().unwrap().len() + number;
        while acknowledged.lock().unwrap().len() < goal {
            assert!(Instant::now() < deadline, "nothing is written any more");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    for _ in 0..3 {
        wait_for_writes(20).await;
        server.kill().await;
        server.start_again().await;
    }
    wait_for_writes(20).await;
    stop.cancel();
    for writer in writers {
        writer.await.unwrap();
    }
    let acknowledged = acknowledged.lock().unwrap().clone();
    assert_consistent(&controller, &acknowledged).await;
}

#[tokio::test]
async fn a_full_disk_is_reported_and_writes_resume_when_there_is_space() {
    let mut server = DedicatedServer::start(Limits { disk_mb: Some(160), ..Limits::default() }).await;
    let controller = controller(server.options()).await;
    server.fill_disk().await;
    let mut acknowledged = BTreeSet::from(["first".to_owned()]);
    // Random data does not compress.
    let large = || (0..10_000).map(|_| uuid::Uuid::new_v4().to_string()).collect::<String>();
    let message = loop {
        let name = format!("app-{}", acknowledged.len());
        let response = controller.post("/apps", &json!({ "name": name, "meta": { "large": large() } })).await;
        if response.status != StatusCode::OK {
            break assert_retryable(&response);
        }
        acknowledged.insert(name);
        assert!(acknowledged.len() < 100, "the disk is not full");
    };
    assert!(message.starts_with("the database"), "{message}");
    server.free_disk().await;
    server.start_again().await; // the server exits if it cannot write its log
    wait_until_recovered(&controller, "last").await;
    acknowledged.insert("last".to_owned());
    assert_consistent(&controller, &acknowledged).await;
}

#[tokio::test]
async fn running_out_of_connections_is_a_retryable_error() {
    let slots = 12;
    let server = DedicatedServer::start(Limits { connections: slots, ..Limits::default() }).await;
    let controller = controller(server.options()).await;
    let mut others = vec![PgConnection::connect_with(&server.options()).await.unwrap()];
    let deadline = Instant::now() + flynn_test_support::timeout::seconds(60);

    // A terminated connection frees its slot a moment later, so only the count of our own shows that none is left.
    while others.len() < slots as usize {
        let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'controller'";
        others[0].execute(cut).await.unwrap();
        while let Ok(other) = PgConnection::connect_with(&server.options()).await {
            others.push(other);
        }
        assert!(Instant::now() < deadline, "the API still has connections");
    }
    let message = assert_retryable(&controller.post("/apps", &json!({ "name": "refused" })).await);
    assert!(message.contains("database"), "{message}");
    drop(others);
    wait_until_recovered(&controller, "last").await;
    assert_consistent(&controller, &BTreeSet::from(["first".to_owned(), "last".to_owned()])).await;
}

#[tokio::test]
async fn a_read_only_server_causes_a_retryable_error() {
    let server = DedicatedServer::start(Limits::default()).await;
    let controller = controller(server.options()).await;
    set_read_only(&server.options(), true).await;
    let responses = futures_util::future::join_all((0..5).map(|number| {
        let controller = &controller;
        async move { controller.post("/apps", &json!({ "name": format!("refused-{number}") })).await }
    }));
    for response in responses.await {
        assert_retryable(&response);
    }

    set_read_only(&server.options(), false).await;
    wait_until_recovered(&controller, "last").await;
    assert_consistent(&controller, &BTreeSet::from(["first".to_owned(), "last".to_owned()])).await;
}

/// A proxy to a server that can silently drop all traffic.
struct BlackholeProxy {
    port: u16,
    lost: Arc<Mutex<CancellationToken>>,
    _forwarding: AbortOnDropHandle<()>,
}

impl BlackholeProxy {
    async fn to(socket: PathBuf) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let lost = Arc::new(Mutex::new(CancellationToken::new()));
        let current = Arc::clone(&lost);
        let forwarding = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            loop {
                let (mut client, _) = listener.accept().await.unwrap();
                let lost = current.lock().unwrap().clone();
                let socket = socket.clone();
                connections.spawn(async move {
                    let forward = async {
                        let mut server = UnixStream::connect(socket).await.ok()?;
                        tokio::io::copy_bidirectional(&mut client, &mut server).await.ok()
                    };
                    if lost.run_until_cancelled(forward).await.is_none() {
                        std::future::pending::<()>().await; // keeps the connection open and silent
                    }
                });
            }
        });
        Self { port, lost, _forwarding: AbortOnDropHandle::new(forwarding) }
    }

    /// Drops all traffic without closing the clients' connections.
    fn drop_traffic(&self) {
        self.lost.lock().unwrap().cancel();
    }

    /// New connections get through again.
    fn restore(&self) {
        *self.lost.lock().unwrap() = CancellationToken::new();
    }
}

#[tokio::test]
async fn a_database_that_stops_responding_is_noticed() {
    let server = DedicatedServer::start(Limits::default()).await;
    let proxy = BlackholeProxy::to(server.socket()).await;
    let options = PgConnectOptions::new_without_pgpass().host("127.0.0.1").port(proxy.port);
    let options = options.username("flynn").database("postgres").ssl_mode(sqlx::postgres::PgSslMode::Disable);
    let controller = controller(options).await;
    let mut stream = controller.stream::<Event>("/events").await;
    // One statement is under way: it waits for a lock.
    let mut other = PgConnection::connect_with(&server.options()).await.unwrap();
    let mut lock = other.begin().await.unwrap();
    lock.execute("LOCK TABLE apps IN ACCESS EXCLUSIVE MODE").await.unwrap();
    // A separate connection, because `pg_stat_activity` does not change within a transaction.
    let mut watcher = PgConnection::connect_with(&server.options()).await.unwrap();
    let body = json!({ "name": "waits" });
    let waiting = controller.post("/apps", &body);
    let losing = async {
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(30);
        while sqlx::query_scalar::<_, i64>(waits).fetch_one(&mut watcher).await.unwrap() == 0 {
            assert!(Instant::now() < deadline, "no statement waits for the lock");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        proxy.drop_traffic();
    };
    let (response, ()) = tokio::join!(waiting, losing);
    assert_retryable(&response);
    lock.rollback().await.unwrap();
    assert_retryable(&controller.get("/apps").await);
    // Streams are closed, because they may be missing events.
    let ended = stream.outcome().await.expect("an error first").expect_err("nothing happened");
    assert!(ended.contains("the database cannot be read"), "{ended}");
    proxy.restore();
    wait_until_recovered(&controller, "last").await;
    let mut stream = controller.stream::<Event>("/events?past=true").await;
    while stream.next().await.object_id != controller.get("/apps/last").await.json::<App>().id {}
}

#[tokio::test]
async fn an_idle_api_holds_few_connections() {
    let server = DedicatedServer::start(Limits::default()).await;
    let controller = controller(server.options()).await;
    let _stream = controller.stream::<Event>("/events").await;
    futures_util::future::join_all((0..40).map(|_| controller.get("/apps"))).await;
    let mut other = PgConnection::connect_with(&server.options()).await.unwrap();
    // A full pool needs seven rounds of ten seconds to shrink this far.
    let deadline = Instant::now() + flynn_test_support::timeout::seconds(120);
    loop {
        let of_api = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'controller'";
        let number = sqlx::query_scalar::<_, i64>(of_api).fetch_one(&mut other).await.unwrap();
        if number <= 3 {
            break;
        }
        assert!(Instant::now() < deadline, "{number} connections of an idle API");
        // The load of an idle cluster.
        controller.get("/apps/first").await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}
