//! Pools during a failover, and their growth.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flynn_database::{acquire, pool, wait_writable};
use flynn_test_postgres::{Database, set_read_only};
use futures_util::future::join_all;
use socket2::{SockFilter, SockRef};
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, Executor as _};
use tokio::net::{TcpListener, UnixStream};
use tokio::sync::Mutex;

#[tokio::test]
async fn a_connection_to_a_deposed_primary_is_not_given_out() {
    let database = Database::empty().await;
    let pool = pool(database.options(), "failover-test");
    let backend = "SELECT pg_backend_pid()";
    let before: i32 = sqlx::query_scalar(backend).fetch_one(&pool).await.expect("a writable server");
    set_read_only(&database.options(), true).await;
    let waiting = tokio::spawn({
        let pool = pool.clone();
        async move {
            let mut connection = wait_writable(&pool).await.expect("writable in the end");
            connection.execute("CREATE TABLE proof (n int)").await.expect("it takes writes");
            sqlx::query_scalar::<_, i32>(backend).fetch_one(&mut *connection).await.expect("it works")
        }
    });
    // The old connection is closed only when the task tries to acquire it.
    let mut watcher = database.connect().await;
    let count_backends = "SELECT count(*) FROM pg_stat_activity WHERE pid = $1";
    let deadline = Instant::now() + flynn_test_support::timeout::seconds(30);
    while sqlx::query_scalar::<_, i64>(count_backends).bind(before).fetch_one(&mut watcher).await.expect("ask") > 0 {
        assert!(Instant::now() < deadline, "the old connection is not closed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!waiting.is_finished(), "a connection that takes no writes was given out");
    set_read_only(&database.options(), false).await;
    let after = waiting.await.expect("no panic");
    assert_ne!(before, after);
}

#[tokio::test]
async fn broken_connections_are_replaced_and_keep_the_application_name() {
    let database = Database::empty().await;
    let pool = pool(database.options(), "failover-test");
    sqlx::query("SELECT 1").execute(&pool).await.expect("a server");
    database.cut_connections().await;
    let name: String = sqlx::query_scalar("SHOW application_name").fetch_one(&pool).await.expect("a new connection");
    assert_eq!(name, "failover-test");
}

/// A client that disconnects cancels its request at any point.
#[tokio::test]
async fn a_write_is_committed_after_another_request_was_cancelled_while_it_began_a_transaction() {
    let database = Database::empty().await;
    let pool = pool(database.options(), "failover-test");
    let mut connection = pool.acquire().await.expect("a connection");
    connection.execute("CREATE TABLE proof (n int)").await.expect("a table");
    let mut watcher = database.connect().await;
    // The first poll sends the statement, and the lock keeps it from ending.
    watcher.execute("SELECT pg_advisory_lock(1)").await.expect("lock");
    let begin = connection.begin_with("BEGIN; SELECT pg_advisory_xact_lock(1)");
    assert!(tokio::time::timeout(Duration::from_millis(100), begin).await.is_err());
    watcher.execute("SELECT pg_advisory_unlock(1)").await.expect("unlock");
    connection.return_to_pool().await;

    pool.execute("INSERT INTO proof VALUES (1)").await.expect("a write");
    let rows: i64 = sqlx::query_scalar("SELECT count(*) FROM proof").fetch_one(&mut watcher).await.expect("ask");
    assert_eq!(rows, 1);
}

/// Returns a pool that connects to a listener of the test, that listener, and the socket of the real server.
async fn pool_behind_relay(database: &Database) -> (sqlx::PgPool, TcpListener, PathBuf) {
    let direct = database.options();
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("set up the relay");
    let relayed = PgConnectOptions::new_without_pgpass()
        .host("127.0.0.1")
        .port(relay.local_addr().expect("set up the relay").port());
    let pool = pool(
        relayed.username(direct.get_username()).database(direct.get_database().expect("set up the relay")),
        "failover-test",
    );
    let socket = direct.get_socket().expect("the server has a socket").join(format!(".s.PGSQL.{}", direct.get_port()));
    (pool, relay, socket)
}

#[tokio::test]
async fn a_query_without_a_timeout_fails_when_its_server_loses_power() {
    let database = Database::empty().await;
    let (pool, relay, socket) = pool_behind_relay(&database).await;
    let query = tokio::spawn(async move { pool.execute("SELECT pg_sleep(1000)").await });

    let (mut client, _) = relay.accept().await.unwrap();
    let mut server = UnixStream::connect(socket).await.unwrap();
    let mut watcher = database.connect().await;
    let has_begun = async {
        let sleeping = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        while watcher.fetch_optional(sleeping).await.unwrap().is_none() {}
    };
    tokio::select! {
        ended = tokio::io::copy_bidirectional(&mut client, &mut server) => panic!("the relay ended: {ended:?}"),
        begun = tokio::time::timeout(Duration::from_secs(60), has_begun) => begun.expect("the query starts"),
    }
    // With the filter "return 0", the socket drops all packets.
    SockRef::from(&client).attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]).unwrap();

    let result = tokio::time::timeout(flynn_test_support::timeout::seconds(60), query).await.expect("the query ends");
    assert!(matches!(result, Ok(Err(sqlx::Error::Io(_)))), "{result:?}");
}

/// Relays connections as an overloaded server accepts them: all logins share one processor, also the abandoned ones.
async fn relay_slowly(relay: TcpListener, socket: PathBuf) {
    const SLICE_DURATION: Duration = Duration::from_millis(10);
    const SLICES_OF_A_LOGIN: u32 = 30;

    let processor = Arc::new(Mutex::new(()));
    loop {
        let (mut client, _) = relay.accept().await.expect("accept a connection");
        let processor = Arc::clone(&processor);
        let socket = socket.clone();
        tokio::spawn(async move {
            for _ in 0..SLICES_OF_A_LOGIN {
                let _turn = processor.lock().await;
                tokio::time::sleep(SLICE_DURATION).await;
            }
            let mut server = UnixStream::connect(socket).await.expect("connect to the server");
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await; // the pool may have given up
        });
    }
}

#[tokio::test]
async fn a_burst_of_requests_is_served_by_a_new_primary_that_logs_clients_in_slowly() {
    let database = Database::empty().await;
    let (pool, relay, socket) = pool_behind_relay(&database).await;
    tokio::spawn(relay_slowly(relay, socket));

    // Twenty logins at once would each take longer than a pool waits for one.
    let request = || async { acquire(&pool).await?.execute("SELECT 1").await };
    let results = join_all((0..20).map(|_| request())).await;

    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[tokio::test]
async fn a_task_waits_for_the_connection_that_is_about_to_return() {
    let database = Database::empty().await;
    let pool = pool(database.options(), "reuse-test");
    let mut first = acquire(&pool).await.unwrap();

    // The second caller is polled again only after the return, so a slow machine cannot end its wait early.
    let mut second = acquire(&pool);
    assert!(futures_util::FutureExt::now_or_never(&mut second).is_none());
    first.return_to_pool().await;
    let _second = second.await.unwrap();
    assert_eq!(pool.size(), 1);

    let _third = acquire(&pool).await.unwrap();
    assert_eq!(pool.size(), 2, "a connection that stays in use holds nobody up");
}
