//! A backend's health, reachability and load.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use flynn_tasks::exponential_delay;
use tokio::sync::Notify;
use tracing::info;

use crate::load_balancer::Rank;
use crate::source::Instance;

/// Consecutive response failures that eject a backend. A single failure to connect is enough.
const EJECTION_THRESHOLD: u32 = 3;
const MIN_EJECTION_DURATION: Duration = Duration::from_millis(500);
const MAX_EJECTION_DURATION: Duration = Duration::from_secs(30);

/// Decides whether a backend gets requests. The load balancer uses an unhealthy one only as a last resort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Healthy,
    /// It refused a connection or failed several requests. Lasts until a back-off expires or a request succeeds.
    Ejected,
    /// A probe timed out. Lasts until it responds again. Sticky clients leave it too.
    Hung,
}

/// Decides whether requests that a backend already has keep waiting. Independent of its [`Health`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reachability {
    Reachable,
    /// Its host has neither accepted nor refused connections for this long.
    Unreachable(Duration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackendFailure {
    /// It did not accept a connection.
    Connect,
    /// It accepted a connection but sent no valid response.
    Response,
}

/// One instance of a service. All workers share it, so its [`Health`] and [`Reachability`] are stored in atomics.
#[derive(Debug)]
pub(crate) struct Backend {
    /// Unique in this process. A backend that registers again gets a new id.
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) instance: Instance,
    /// Requests and tunnels in flight.
    load: AtomicUsize,
    failures: AtomicU32,
    /// In milliseconds of [`elapsed_ms`].
    ejected_until: AtomicU64,
    /// Its service no longer lists it.
    removed: AtomicBool,
    /// When it last responded, in milliseconds of [`elapsed_ms`].
    responded_at: AtomicU64,
    /// When its reachability was last checked, in milliseconds of [`elapsed_ms`].
    checked_at: AtomicU64,
    /// Since when its host is unreachable, in milliseconds of [`elapsed_ms`]; 0 while it is reachable.
    unreachable_since: AtomicU64,
    hung: AtomicBool,
    probing: AtomicBool,
    /// So many further requests get a connection that is closed afterwards.
    requests_without_keep_alive: AtomicU32,
    /// A task waits for the load to reach zero.
    draining: AtomicBool,
    idle: Notify,
}

impl Backend {
    pub(crate) fn new(instance: Instance) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            address: instance.address,
            instance,
            load: AtomicUsize::new(0),
            failures: AtomicU32::new(0),
            ejected_until: AtomicU64::new(0),
            removed: AtomicBool::new(false),
            responded_at: AtomicU64::new(0),
            checked_at: AtomicU64::new(0),
            unreachable_since: AtomicU64::new(0),
            hung: AtomicBool::new(false),
            probing: AtomicBool::new(false),
            requests_without_keep_alive: AtomicU32::new(0),
            draining: AtomicBool::new(false),
            idle: Notify::new(),
        }
    }

    /// Waits until nothing is in flight. For one waiter, and a backend that gets no new requests.
    pub(crate) async fn wait_until_drained(&self) {
        self.draining.store(true, Ordering::SeqCst);
        while self.load.load(Ordering::SeqCst) > 0 {
            self.idle.notified().await;
        }
    }

    /// Whether a request or a tunnel is in flight.
    pub(crate) fn has_requests(&self) -> bool {
        self.load.load(Ordering::SeqCst) > 0
    }

    /// Whether it gets no new requests.
    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_removed(&self) {
        self.removed.store(true, Ordering::Relaxed);
    }

    /// Returns the health at `now_ms`, a time of [`elapsed_ms`].
    pub(crate) fn health(&self, now_ms: u64) -> Health {
        if self.is_hung() {
            Health::Hung
        } else if self.ejected_until.load(Ordering::Relaxed) > now_ms {
            Health::Ejected
        } else {
            Health::Healthy
        }
    }

    pub(crate) fn rank(&self, now_ms: u64) -> Rank {
        Rank { ejected: self.health(now_ms) != Health::Healthy, load: self.load.load(Ordering::Relaxed) }
    }

    /// Records a response to a request or probe: the backend is reachable and not hung.
    pub(crate) fn mark_responsive(&self) {
        self.responded_at.store(elapsed_ms(), Ordering::Relaxed);
        // Load first: a store on every response would invalidate the cache line for other threads.
        if self.unreachable_since.load(Ordering::Relaxed) != 0 {
            self.unreachable_since.store(0, Ordering::Relaxed);
        }
        if self.is_hung() {
            self.hung.store(false, Ordering::Relaxed);
            info!(addr = %self.address, job.id = &*self.instance.job_id, "backend answers again");
        }
    }

    /// Returns the time since the last response.
    pub(crate) fn silent_for(&self) -> Duration {
        Duration::from_millis(elapsed_ms().saturating_sub(self.responded_at.load(Ordering::Relaxed)))
    }

    pub(crate) fn record_reachability(&self, is_reachable: bool) {
        let now_ms = elapsed_ms().max(1);
        self.checked_at.store(now_ms, Ordering::Relaxed);
        if is_reachable {
            self.unreachable_since.store(0, Ordering::Relaxed);
        } else {
            let _ = self.unreachable_since.compare_exchange(0, now_ms, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    pub(crate) fn reachability(&self) -> Reachability {
        match self.unreachable_since.load(Ordering::Relaxed) {
            0 => Reachability::Reachable,
            since => Reachability::Unreachable(Duration::from_millis(elapsed_ms().saturating_sub(since))),
        }
    }

    /// Returns the time until the next reachability check. Checks get rarer the longer a reachable backend is silent,
    /// because they fill the accept queue of a stopped process.
    pub(crate) fn next_reachability_check_in(&self, idle_threshold: Duration) -> Duration {
        let since_check = Duration::from_millis(elapsed_ms().saturating_sub(self.checked_at.load(Ordering::Relaxed)));
        let delay = match self.reachability() {
            Reachability::Unreachable(_) => idle_threshold,
            Reachability::Reachable => idle_threshold.max(self.silent_for() / 2),
        };
        delay.saturating_sub(since_check).max(idle_threshold.saturating_sub(self.silent_for()))
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.hung.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_hung(&self) {
        self.hung.store(true, Ordering::Relaxed);
    }

    /// Returns a guard for the duration of a probe, or `None` if another probe is running.
    pub(crate) fn try_start_probe(&self) -> Option<ProbeGuard<'_>> {
        (!self.probing.swap(true, Ordering::Relaxed)).then(|| ProbeGuard(self))
    }

    /// Whether its HTTP/1 connections may serve further requests.
    pub(crate) fn allows_keep_alive(&self) -> bool {
        self.requests_without_keep_alive.load(Ordering::Relaxed) == 0
    }

    /// Like [`Self::allows_keep_alive`], but also counts a request towards the end of a suspension.
    pub(crate) fn grant_keep_alive(&self) -> bool {
        let count_down = |requests: u32| requests.checked_sub(1);
        self.requests_without_keep_alive.try_update(Ordering::Relaxed, Ordering::Relaxed, count_down).is_err()
    }

    /// Suspends keep-alive for this many requests. Returns false if it was suspended already.
    pub(crate) fn suspend_keep_alive(&self, requests: u32) -> bool {
        self.requests_without_keep_alive.swap(requests, Ordering::Relaxed) == 0
    }

    /// Makes the backend [`Health::Healthy`].
    pub(crate) fn record_success(&self) {
        self.mark_responsive();
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(0, Ordering::Relaxed);
            self.ejected_until.store(0, Ordering::Relaxed);
        }
    }

    /// Counts a failure, which may make the backend [`Health::Ejected`].
    pub(crate) fn record_failure(&self, failure: BackendFailure) {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        let rounds = match failure {
            BackendFailure::Connect => failures,
            BackendFailure::Response => failures.saturating_sub(EJECTION_THRESHOLD - 1),
        };
        if rounds > 0 {
            let until = elapsed_ms() + u64::try_from(ejection_duration(rounds).as_millis()).unwrap_or(u64::MAX);
            self.ejected_until.fetch_max(until, Ordering::Relaxed);
        }
    }
}

/// A running probe.
pub(crate) struct ProbeGuard<'a>(&'a Backend);

impl Drop for ProbeGuard<'_> {
    fn drop(&mut self) {
        self.0.probing.store(false, Ordering::Relaxed);
    }
}

/// Returns how long a backend is ejected after this many consecutive failures.
pub(crate) fn ejection_duration(failures: u32) -> Duration {
    exponential_delay(MIN_EJECTION_DURATION, MAX_EJECTION_DURATION, failures.saturating_sub(1))
}

/// Returns the milliseconds since the first call.
pub(crate) fn elapsed_ms() -> u64 {
    static START: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    u64::try_from(START.get_or_init(Instant::now).elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// A request or tunnel that counts as load of its backend until it is dropped.
#[derive(Debug)]
pub(crate) struct InFlight(pub(crate) Arc<Backend>);

impl InFlight {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        backend.load.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(backend))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let before = self.0.load.fetch_sub(1, Ordering::SeqCst);
        if before == 1 && self.0.draining.load(Ordering::SeqCst) {
            self.0.idle.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_probe_does_not_end_the_turn_of_the_running_one() {
        let backend = Backend::new(Instance::new(([127, 0, 0, 1], 1).into()));
        let _running = backend.try_start_probe().unwrap();

        assert!(backend.try_start_probe().is_none());
        assert!(backend.try_start_probe().is_none());
    }
}
