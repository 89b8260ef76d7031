//! Tracks the requests in flight and the idle time of a client connection.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use super::Refusal;

/// State shared by a connection and its requests.
///
/// All on one thread; atomics only because hyper wants a connection that could be sent to another.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    start: Instant,
    /// Requests whose response is not complete.
    in_flight: AtomicU32,
    /// Requests so far.
    requests: AtomicU64,
    /// When the last request finished, in milliseconds since `start`.
    idle_since_ms: AtomicU64,
    refusal: OnceLock<Refusal>,
}

impl ConnectionState {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            start: Instant::now(),
            in_flight: AtomicU32::new(0),
            requests: AtomicU64::new(0),
            idle_since_ms: AtomicU64::new(0),
            refusal: OnceLock::new(),
        })
    }

    /// Counts a request as in flight until the guard is dropped.
    pub(crate) fn request(self: &Arc<Self>) -> RequestGuard {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        RequestGuard(Arc::clone(self))
    }

    /// Returns the number of requests whose response is not complete.
    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Requests so far.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Records why the next request is refused. Only the first reason counts.
    pub(super) fn refuse(&self, refusal: Refusal) {
        let _ = self.refusal.set(refusal);
    }

    /// Returns why the request that the placeholder replaced was refused.
    pub(crate) fn refusal(&self) -> Refusal {
        self.refusal.get().copied().unwrap_or(Refusal::Malformed("the request is not HTTP"))
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight() == 0
    }

    /// Waits until the connection has been idle for `first` before its first request, or for `idle` after one. For
    /// HTTP/2 only; the HTTP/1 guard has its own timer.
    pub(crate) async fn wait_until_idle_for(&self, first: Duration, idle: Duration) {
        loop {
            let limit = if self.requests() == 0 { first } else { idle };
            let now = Instant::now();
            let deadline = self.idle_since() + limit;
            if self.is_idle() && deadline <= now {
                return;
            }
            // A request may start or finish in the meantime and change which timeout applies.
            let step = now + first.min(idle);
            tokio::time::sleep_until(if self.is_idle() { deadline.min(step) } else { step }).await;
        }
    }

    pub(super) fn idle_since(&self) -> Instant {
        self.start + Duration::from_millis(self.idle_since_ms.load(Ordering::Relaxed))
    }
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct RequestGuard(Arc<ConnectionState>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let now_ms = u64::try_from(self.0.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.0.idle_since_ms.store(now_ms, Ordering::Relaxed);
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}
