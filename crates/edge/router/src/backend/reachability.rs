//! Distinguishes a backend on an unreachable host from a slow one.
//!
//! A host that lost power or is partitioned sends nothing, and the kernel retransmits to it for 15 minutes. A live host
//! accepts a connection immediately, however busy the backend is.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use super::{POLL_INTERVAL, dial};
use crate::service::Backend;
use crate::settings::Limits;

/// Silence of a backend after which its reachability is checked.
pub(crate) const IDLE_THRESHOLD: Duration = Duration::from_secs(1);

/// Waits until the backend's host has been unreachable for `min_duration`.
pub(crate) async fn wait_until_unreachable(backend: &Arc<Backend>, limits: &Limits, how_long: Duration) {
    while backend.away_for().is_none_or(|away| away < how_long) {
        let pause = backend.due_in(IDLE_THRESHOLD);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
            continue;
        }
        let Some(_probing) = backend.begin_probe() else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let is_there = takes_connections(&dial(backend.address, limits.dial).await);
        backend.dialled(is_there);
    }
}

/// A host that refuses the connection is reachable too.
fn takes_connections(dialled: &io::Result<TcpStream>) -> bool {
    let silences = [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable];
    !dialled.as_ref().is_err_and(|err| silences.contains(&err.kind()))
}
