//! Pools of connections.
//!
//! The functions that may log in return boxed futures, so that this crate compiles the hashing of the password. See
//! `profile.dev` in the workspace's Cargo.toml.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use flynn_tasks::Backoff;
use futures_util::future::BoxFuture;
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgListener, PgPoolOptions};
use sqlx::{FromRow as _, PgPool, Postgres, Transaction};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::leader::Leader;
use crate::reuse::needs_login;

const MAX_CONNECTIONS: u32 = 20;
/// Timeout for getting a connection, including retries during a failover.
const TOTAL_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(25);
/// Timeout for one attempt. A host without power does not refuse connections, so an attempt would last until the
/// kernel's timeout, long after the service's name resolves to another server.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for a connection's health check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new connection waits for its server to accept writes, and how often it asks.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(1);
const PROMOTION_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Longer than the pauses of background tasks, because each new connection costs the server a process and a login.
const IDLE_TIMEOUT: Duration = Duration::from_secs(70);
/// How long to wait at startup for a writable database.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
/// A server that can be reached takes far less time to hear that its connections end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A pool for the component `application`, under which the server lists its connections.
pub fn pool(options: PgConnectOptions, application: &str) -> PgPool {
    pool_with(options, application, |_| true)
}

/// Like [`pool`], but closes a connection instead of reusing it if `usable` returns false for its age.
pub fn pool_with(
    options: PgConnectOptions,
    application: &str,
    usable: impl Fn(Duration) -> bool + Send + Sync + 'static,
) -> PgPool {
    crate::liveness::watch_connections(&options);

    // Our statements and locks are all short. An abandoned transaction must not block others.
    let options = options.application_name(application).options([
        ("statement_timeout", "60s"),
        ("lock_timeout", "20s"),
        ("idle_in_transaction_session_timeout", "60s"),
        // If a client's host loses power during a transaction, its locks block all writes until the server notices the
        // dead connection.
        ("tcp_keepalives_idle", "4"),
        ("tcp_keepalives_interval", "2"),
        ("tcp_keepalives_count", "3"),
        ("tcp_user_timeout", "10s"),
    ]);
    let log = Arc::new(ReadOnlyLog::default());
    let connect_log = Arc::clone(&log);
    let leader = Leader::of(&options);
    let connect_leader = Arc::clone(&leader);

    let pool = PgPoolOptions::new()
        .max_connections(MAX_CONNECTIONS)
        .acquire_timeout(ACQUIRE_TIMEOUT)
        .idle_timeout(IDLE_TIMEOUT)
        .max_lifetime(Duration::from_secs(30 * 60))
        // The writability check below already makes a round trip.
        .test_before_acquire(false)
        .after_connect(move |connection, _| {
            let log = Arc::clone(&connect_log);
            let leader = Arc::clone(&connect_leader);
            Box::pin(async move {
                let (result, ()) = tokio::join!(wait_for_promotion(connection), leader.look_up());
                log.record(&result);
                result
            })
        })
        .before_acquire(move |connection, meta| {
            let usable = usable(meta.age);
            let leader = Arc::clone(&leader);
            let log = Arc::clone(&log);
            // `Ok(false)` replaces a failed connection without making the pool log an error.
            Box::pin(async move {
                Ok(usable && {
                    let result = tokio::select! {
                        result = check(connection) => result,
                        () = leader.wait_until_moved(Instant::now() - meta.age) => return Ok(false),
                    };
                    log.record(&result);
                    result.is_ok()
                })
            })
        })
        .connect_lazy_with(options);

    tokio::spawn(crate::trim::run(pool.clone()));
    pool
}

/// Logs once when the database stops accepting writes, and once when it recovers.
#[derive(Default)]
struct ReadOnlyLog(AtomicBool);

impl ReadOnlyLog {
    fn record(&self, result: &Result<(), sqlx::Error>) {
        // An abandoned transaction says nothing about the server.
        let fails = !matches!(result, Ok(()) | Err(sqlx::Error::BeginFailed));
        if self.0.swap(fails, Ordering::Relaxed) == fails {
            return;
        }
        match result {
            Err(err) if fails => warn!(%err, "the database cannot be used"),
            _ => info!("the database can be used again"),
        }
    }
}

/// Closes a pool before its process exits, without waiting long for a server that does not answer.
pub async fn close(pool: &PgPool) {
    if tokio::time::timeout(CLOSE_TIMEOUT, pool.close()).await.is_err() {
        info!("the connections to the database did not close in time");
    }
}

/// Returns a connection. During a failover, waits until the new primary accepts writes.
pub fn acquire(pool: &PgPool) -> BoxFuture<'_, sqlx::Result<PoolConnection<Postgres>>> {
    Box::pin(retry_during_failover(pool, || pool.acquire()))
}

/// Like [`acquire`], and starts a transaction.
pub async fn begin(pool: &PgPool) -> Result<Transaction<'static, Postgres>, sqlx::Error> {
    begin_with(pool, "BEGIN").await
}

/// Like [`begin`], with a custom statement that can set the isolation level.
pub fn begin_with<'a>(
    pool: &'a PgPool,
    statement: &'static str,
) -> BoxFuture<'a, sqlx::Result<Transaction<'static, Postgres>>> {
    Box::pin(retry_during_failover(pool, move || pool.begin_with(statement)))
}

/// Listens to channels on a separate connection, so that the pool does not lose one permanently. It does not reconnect
/// eagerly: the caller has to catch up on missed notifications.
pub fn listen<'a>(pool: &'a PgPool, channels: &'a [&str]) -> BoxFuture<'a, sqlx::Result<PgListener>> {
    Box::pin(async move {
        let own = PgPoolOptions::new().max_connections(1).acquire_timeout(ACQUIRE_TIMEOUT);
        let mut listener = PgListener::connect_with(&own.connect_lazy_with((*pool.connect_options()).clone())).await?;
        listener.ignore_pool_close_event(true);
        listener.eager_reconnect(false);
        listener.listen_all(channels.iter().copied()).await?;
        Ok(listener)
    })
}

async fn retry_during_failover<T, F>(pool: &PgPool, connect: impl Fn() -> F) -> Result<T, sqlx::Error>
where
    F: Future<Output = Result<T, sqlx::Error>>,
{
    let cancel = CancellationToken::new(); // the caller drops this future instead
    let backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));
    let is_transient = |err: &sqlx::Error| matches!(err, sqlx::Error::PoolTimedOut | sqlx::Error::Io(_));

    let leader = Leader::of(&pool.connect_options());
    let attempt = || async {
        loop {
            tokio::select! {
                biased;
                connected = connect_in_turn(pool, &leader, &connect) => return connected,
                () = leader.wait_until_moved(Instant::now()) => {}
            }
        }
    };
    flynn_tasks::retry(backoff, TOTAL_ACQUIRE_TIMEOUT, &cancel, is_transient, attempt).await
}

/// Waits for a turn first if `connect` will have to log in. After a failover, every request needs a new connection. If they all
/// logged in at once, a busy server would finish none of them before its timeout, and the retries would keep it busy.
async fn connect_in_turn<T, F>(pool: &PgPool, leader: &Leader, connect: &impl Fn() -> F) -> Result<T, sqlx::Error>
where
    F: Future<Output = Result<T, sqlx::Error>>,
{
    leader.reuse.wait_for_return(pool).await;
    if !needs_login(pool) {
        return connect().await;
    }

    let turn = tokio::time::timeout(ACQUIRE_TIMEOUT, leader.logins.acquire()).await;
    let _turn = turn.map_err(|_| sqlx::Error::PoolTimedOut)?;
    connect().await
}

/// Waits up to five minutes until the database takes writes.
pub fn wait_writable(pool: &PgPool) -> BoxFuture<'_, sqlx::Result<PoolConnection<Postgres>>> {
    Box::pin(async move {
        let cancel = CancellationToken::new(); // the caller drops this future instead
        let backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));
        flynn_tasks::retry(backoff, STARTUP_TIMEOUT, &cancel, |_| true, || pool.acquire()).await
    })
}

/// A new primary is the leader shortly before it accepts writes. Connecting again and again would slow it down.
async fn wait_for_promotion(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    let deadline = Instant::now() + PROMOTION_TIMEOUT;
    loop {
        match check(connection).await {
            Err(sqlx::Error::Protocol(_)) if Instant::now() < deadline => {
                tokio::time::sleep(PROMOTION_POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// Fails unless the server accepts writes and the connection is outside of a transaction. sqlx leaves one open if `begin` is
/// cancelled, and the next user's writes would then never be committed.
async fn check(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    // In a simple query, the two times are equal only for the first statement of a transaction.
    let query = "SELECT current_setting('transaction_read_only') = 'on', now() <> statement_timestamp()";
    let state = async { <(bool, bool)>::from_row(&sqlx::raw_sql(query).fetch_one(connection).await?) };
    match tokio::time::timeout(CHECK_TIMEOUT, state).await {
        Ok(Ok((false, false))) => Ok(()),
        Ok(Ok((_, true))) => Err(sqlx::Error::BeginFailed),
        Ok(Ok((true, _))) => Err(sqlx::Error::Protocol("the server is read-only".into())),
        Ok(Err(err)) => Err(err),
        Err(_) => Err(sqlx::Error::Protocol("the health check timed out".into())),
    }
}
