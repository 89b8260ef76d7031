//! A service's set of backends, and the choice of one for a request.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use rand::Rng as _;
use tokio::sync::Notify;
use tracing::info;

use crate::balance::{Rank, choose};
use crate::source::Instance;

/// Consecutive response failures that eject a backend. A single failure to connect is enough.
const EJECTION_THRESHOLD: u32 = 3;
const MAX_EJECTION_DURATION: Duration = Duration::from_secs(30);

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
    gone: AtomicBool,
    /// When it last responded, in milliseconds of [`elapsed_ms`].
    heard_at: AtomicU64,
    /// When its reachability was last checked, in milliseconds of [`elapsed_ms`].
    dialled_at: AtomicU64,
    /// Since when its host is unreachable, in milliseconds of [`elapsed_ms`]; 0 while it is reachable.
    away_since: AtomicU64,
    stuck: AtomicBool,
    probing: AtomicBool,
    /// A task waits for the load to reach zero.
    retired: AtomicBool,
    idle: Notify,
}

impl Backend {
    fn new(instance: Instance) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            address: instance.address,
            instance,
            load: AtomicUsize::new(0),
            failures: AtomicU32::new(0),
            ejected_until: AtomicU64::new(0),
            gone: AtomicBool::new(false),
            heard_at: AtomicU64::new(0),
            dialled_at: AtomicU64::new(0),
            away_since: AtomicU64::new(0),
            stuck: AtomicBool::new(false),
            probing: AtomicBool::new(false),
            retired: AtomicBool::new(false),
            idle: Notify::new(),
        }
    }

    /// Waits until nothing is in flight. For one waiter, and a backend that gets no new requests.
    pub(crate) async fn drained(&self) {
        self.retired.store(true, Ordering::SeqCst);
        while self.load.load(Ordering::SeqCst) > 0 {
            self.idle.notified().await;
        }
    }

    /// Whether it gets no new requests.
    pub(crate) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Relaxed)
    }

    fn rank(&self, now_ms: u64) -> Rank {
        let ejected = self.is_stuck() || self.ejected_until.load(Ordering::Relaxed) > now_ms;
        Rank { ejected, load: self.load.load(Ordering::Relaxed) }
    }

    /// Records a response to a request or probe: the backend is reachable and not hung.
    pub(crate) fn heard(&self) {
        self.heard_at.store(elapsed_ms(), Ordering::Relaxed);
        // Load first: a store on every response would invalidate the cache line for other threads.
        if self.away_since.load(Ordering::Relaxed) != 0 {
            self.away_since.store(0, Ordering::Relaxed);
        }
        if self.is_stuck() {
            self.stuck.store(false, Ordering::Relaxed);
            info!(addr = %self.address, job.id = &*self.instance.job_id, "backend answers again");
        }
    }

    /// Returns the time since the last response.
    pub(crate) fn quiet_for(&self) -> Duration {
        Duration::from_millis(elapsed_ms().saturating_sub(self.heard_at.load(Ordering::Relaxed)))
    }

    pub(crate) fn dialled(&self, is_there: bool) {
        let now_ms = elapsed_ms().max(1);
        self.dialled_at.store(now_ms, Ordering::Relaxed);
        if is_there {
            self.away_since.store(0, Ordering::Relaxed);
        } else {
            let _ = self.away_since.compare_exchange(0, now_ms, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    pub(crate) fn away_for(&self) -> Option<Duration> {
        let since = self.away_since.load(Ordering::Relaxed);
        (since > 0).then(|| Duration::from_millis(elapsed_ms().saturating_sub(since)))
    }

    /// Returns the time until the next reachability check. Checks get rarer the longer a reachable backend is silent,
    /// because they fill the accept queue of a stopped process.
    pub(crate) fn due_in(&self, quiet: Duration) -> Duration {
        let dialled_ago = Duration::from_millis(elapsed_ms().saturating_sub(self.dialled_at.load(Ordering::Relaxed)));
        let pause = if self.away_for().is_some() { quiet } else { quiet.max(self.quiet_for() / 2) };
        pause.saturating_sub(dialled_ago).max(quiet.saturating_sub(self.quiet_for()))
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.stuck.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_stuck(&self) {
        self.stuck.store(true, Ordering::Relaxed);
    }

    /// Returns a guard for the duration of a probe, or `None` if another probe is running.
    pub(crate) fn begin_probe(&self) -> Option<Probing<'_>> {
        (!self.probing.swap(true, Ordering::Relaxed)).then_some(Probing(self))
    }

    /// Makes the backend [`Health::Healthy`].
    pub(crate) fn succeeded(&self) {
        self.heard();
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(0, Ordering::Relaxed);
            self.ejected_until.store(0, Ordering::Relaxed);
        }
    }

    /// Counts a failure, which may make the backend [`Health::Ejected`].
    pub(crate) fn failed(&self, connected: bool) {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        let rounds = if connected { failures.saturating_sub(EJECTION_THRESHOLD - 1) } else { failures };
        if rounds > 0 {
            let until = elapsed_ms() + u64::try_from(ejection(rounds).as_millis()).unwrap_or(u64::MAX);
            self.ejected_until.fetch_max(until, Ordering::Relaxed);
        }
    }
}

/// A running probe.
pub(crate) struct Probing<'a>(&'a Backend);

impl Drop for Probing<'_> {
    fn drop(&mut self) {
        self.0.probing.store(false, Ordering::Relaxed);
    }
}

/// Returns how long a backend is ejected after this many consecutive failures.
fn ejection(failures: u32) -> Duration {
    Duration::from_millis(500).saturating_mul(1 << failures.saturating_sub(1).min(10)).min(MAX_EJECTION_DURATION)
}

/// Returns the milliseconds since the first call.
fn elapsed_ms() -> u64 {
    static BEGIN: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    u64::try_from(BEGIN.get_or_init(Instant::now).elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// A request or tunnel that counts as load of its backend until it is dropped.
#[derive(Debug)]
pub(crate) struct InFlight(pub(crate) Arc<Backend>);

impl InFlight {
    fn new(backend: &Arc<Backend>) -> Self {
        backend.load.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(backend))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let before = self.0.load.fetch_sub(1, Ordering::SeqCst);
        if before == 1 && self.0.retired.load(Ordering::SeqCst) {
            self.0.idle.notify_one();
        }
    }
}

/// The backends of a service at one moment.
#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) backends: Vec<Arc<Backend>>,
    leader: Option<Arc<Backend>>,
}

/// A service that routes name. It lives as long as a request can find such a route; then its backends count as removed.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) name: Arc<str>,
    members: ArcSwap<Members>,
}

impl Drop for Service {
    fn drop(&mut self) {
        for backend in &self.members.load().backends {
            backend.gone.store(true, Ordering::Relaxed);
        }
    }
}

impl Service {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.into(), members: ArcSwap::default() }
    }

    pub(crate) fn members(&self) -> arc_swap::Guard<Arc<Members>> {
        self.members.load()
    }

    /// Replaces the instances. Existing backends keep their load and health. Only one thread calls this.
    pub(crate) fn update(&self, instances: &[Instance], leader: Option<SocketAddr>) {
        let before = self.members.load();
        let known: BTreeMap<_, _> = before.backends.iter().map(|backend| (&backend.instance, backend)).collect();
        let backend = |instance: &Instance| {
            known.get(instance).map_or_else(|| Arc::new(Backend::new(instance.clone())), |known| Arc::clone(known))
        };
        let backends: Vec<_> = instances.iter().map(backend).collect();
        let leader = leader.and_then(|address| backends.iter().find(|backend| backend.address == address).cloned());
        let stay: BTreeSet<u64> = backends.iter().map(|backend| backend.id).collect();
        for backend in before.backends.iter().filter(|backend| !stay.contains(&backend.id)) {
            backend.gone.store(true, Ordering::Relaxed);
        }
        self.members.store(Arc::new(Members { backends, leader }));
    }

    /// Whether a healthy backend exists other than `than` and those in `tried`.
    pub(crate) fn has_other(&self, only_leader: bool, tried: &[u64], than: u64) -> bool {
        let (members, now_ms) = (self.members.load(), elapsed_ms());
        let is_fit = |backend: &Arc<Backend>| {
            backend.id != than && !tried.contains(&backend.id) && !backend.rank(now_ms).ejected
        };
        !only_leader && members.backends.iter().any(is_fit)
    }

    /// Chooses a backend that is not in `tried`, and counts the request as its load.
    ///
    /// `preferred` is the backend that a sticky client is pinned to.
    pub(crate) fn choose(&self, only_leader: bool, preferred: Option<SocketAddr>, tried: &[u64]) -> Option<InFlight> {
        let members = self.members.load();
        let candidates: &[Arc<Backend>] = match only_leader {
            true => members.leader.as_slice(),
            false => &members.backends,
        };
        let excluded = |backend: &Backend| tried.contains(&backend.id);
        if let Some(address) = preferred
            && let Some(backend) = candidates.iter().find(|backend| backend.address == address && !excluded(backend))
            && !backend.is_stuck()
        {
            return Some(InFlight::new(backend));
        }
        let now_ms = elapsed_ms();
        let index = choose(
            candidates.len(),
            |index| excluded(&candidates[index]),
            |index| candidates[index].rank(now_ms),
            |below| rand::rng().random_range(0..below),
        )?;
        Some(InFlight::new(&candidates[index]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instances(ports: &[u16]) -> Vec<Instance> {
        ports.iter().map(|port| Instance::new(SocketAddr::from(([10, 0, 0, 1], *port)))).collect()
    }

    fn chosen(service: &Service, only_leader: bool) -> Option<u16> {
        service.choose(only_leader, None, &[]).map(|in_flight| in_flight.0.address.port())
    }

    #[test]
    fn only_the_leader_gets_requests_and_without_one_nobody() {
        let service = Service::new("s");
        service.update(&instances(&[1, 2]), None);
        assert_eq!(chosen(&service, true), None);
        for leader in [2, 1] {
            service.update(&instances(&[1, 2]), Some(SocketAddr::from(([10, 0, 0, 1], leader))));
            assert_eq!(chosen(&service, true), Some(leader));
        }
        service.update(&instances(&[1]), Some(SocketAddr::from(([10, 0, 0, 1], 2))));
        assert_eq!(chosen(&service, true), None, "a leader that is no instance is none");
    }

    #[test]
    fn an_update_keeps_load_and_record_of_those_that_stay() {
        let service = Service::new("s");
        service.update(&instances(&[1, 2]), None);
        let first = service.choose(false, Some(SocketAddr::from(([10, 0, 0, 1], 1))), &[]).unwrap();
        service.update(&instances(&[1, 3]), None);
        assert_eq!(service.members().backends[0].rank(0).load, 1);
        service.update(&instances(&[3]), None);
        service.update(&instances(&[1, 3]), None);
        assert_ne!(service.members().backends[0].id, first.0.id, "who comes back begins anew");
        drop(first);
    }

    #[test]
    fn a_backend_that_refuses_is_passed_over_for_a_while() {
        let service = Service::new("s");
        service.update(&instances(&[1, 2]), None);
        let backend = Arc::clone(&service.members().backends[0]);
        backend.failed(false);
        assert!((0..100).all(|_| chosen(&service, false) == Some(2)));
        backend.succeeded();
        assert!((0..100).any(|_| chosen(&service, false) == Some(1)));
        backend.failed(true);
        backend.failed(true);
        assert!((0..100).any(|_| chosen(&service, false) == Some(1)), "two mistakes are forgiven");
        backend.failed(true);
        assert!((0..100).all(|_| chosen(&service, false) == Some(2)));
        assert_eq!([1, 2, 5, 9, u32::MAX].map(|n| ejection(n).as_millis()), [500, 1000, 8000, 30_000, 30_000]);
    }
}
