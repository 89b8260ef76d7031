//! Distinguishes a backend on an unreachable host from a slow one.
//!
//! A host that lost power or is partitioned sends nothing, and the kernel retransmits to it for 15 minutes. A live host
//! accepts a connection immediately, however busy the backend is.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use super::{POLL_INTERVAL, dial};
use crate::backend::health::{Backend, Reachability};
use crate::settings::Limits;

/// Silence of a backend after which its reachability is checked.
pub(crate) const IDLE_THRESHOLD: Duration = Duration::from_secs(1);

/// Waits until the backend's host has been unreachable for `min_duration`.
pub(crate) async fn wait_until_unreachable(backend: &Arc<Backend>, limits: &Limits, min_duration: Duration) {
    while !matches!(backend.reachability(), Reachability::Unreachable(duration) if duration >= min_duration) {
        let delay = backend.next_reachability_check_in(IDLE_THRESHOLD);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
            continue;
        }
        let Some(_probing) = backend.try_start_probe() else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let is_reachable = proves_reachable(&dial(backend.address, limits.dial).await);
        backend.record_reachability(is_reachable);
    }
}

/// A host that refuses the connection is reachable too.
fn proves_reachable(dialled: &io::Result<TcpStream>) -> bool {
    let unreachable_errors = [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable];
    !dialled.as_ref().is_err_and(|err| unreachable_errors.contains(&err.kind()))
}
