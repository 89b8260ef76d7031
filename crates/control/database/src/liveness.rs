//! Makes every connection of this process notice a server that has lost its power.
//!
//! Such a server sends no reset, and sqlx enables no keep-alive probes. A query would wait for its result for ever.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection};
use tracing::debug;

/// A server that works on a long query still answers the probes.
const DEAD_SERVER_TIMEOUT: Duration = Duration::from_secs(15);
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

static WATCHED_PORTS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Opens a connection outside of a pool.
pub fn connect(options: &PgConnectOptions) -> BoxFuture<'_, sqlx::Result<PgConnection>> {
    watch_connections(options);
    // Boxed, so that only this crate compiles the login. See `profile.dev` in the workspace's Cargo.toml.
    Box::pin(PgConnection::connect_with(options))
}

/// Covers all connections to the server's port, for the rest of the process's life.
pub(crate) fn watch_connections(options: &PgConnectOptions) {
    let port = options.get_port();
    if options.get_socket().is_some() || !WATCHED_PORTS.lock().insert(port) {
        return;
    }

    std::thread::spawn(move || {
        loop {
            std::thread::sleep(SCAN_INTERVAL);
            if let Err(err) = flynn_tcp::library_sockets::set_timeout(port, DEAD_SERVER_TIMEOUT) {
                debug!(%err, "cannot set the timeout of the connections to the database");
            }
        }
    });
}
