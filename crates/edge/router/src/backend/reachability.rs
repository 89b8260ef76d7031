//! Telling a backend whose host is gone from one that takes its time.
//!
//! A host without power, or cut off, says nothing, and the kernel repeats what such a host does not acknowledge for a
//! quarter of an hour. One that lives takes a connection at once, however busy the backend is.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use super::{POLL_INTERVAL, dial};
use crate::service::Backend;
use crate::settings::Limits;

/// A backend that was not heard for this long is worth a question.
pub(crate) const IDLE_THRESHOLD: Duration = Duration::from_secs(1);

/// Ends when nobody was there for `how_long`, for a request that waits there.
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

/// Also who refuses is there.
fn takes_connections(dialled: &io::Result<TcpStream>) -> bool {
    let silences = [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable];
    !dialled.as_ref().is_err_and(|err| silences.contains(&err.kind()))
}
