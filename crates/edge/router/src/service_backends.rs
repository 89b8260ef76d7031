//! A service's set of backends, and the choice of one for a request.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::Notify;

use crate::backend::health::{Backend, Health, InFlight, elapsed_ms};
use crate::demand::Meter;
use crate::load_balancer::choose;
use crate::source::Instance;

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
    /// Former members, which live as long as their last requests.
    removed: Mutex<Vec<Weak<Backend>>>,
    /// Set once the service sleeps or scales by its requests.
    pub(crate) meter: OnceLock<Arc<Meter>>,
    members_changed: Notify,
}

impl Drop for Service {
    fn drop(&mut self) {
        for backend in &self.members.load().backends {
            backend.mark_removed();
        }
    }
}

impl Service {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            members: ArcSwap::default(),
            removed: Mutex::default(),
            meter: OnceLock::new(),
            members_changed: Notify::new(),
        }
    }

    pub(crate) fn members(&self) -> arc_swap::Guard<Arc<Members>> {
        self.members.load()
    }

    /// Replaces the instances. Existing backends keep their load and health. Only one thread calls this.
    pub(crate) fn update(&self, instances: &[Instance], leader: Option<SocketAddr>) {
        let before = self.members.load();
        let existing: BTreeMap<_, _> = before.backends.iter().map(|backend| (&backend.instance, backend)).collect();
        let backend = |instance: &Instance| {
            existing
                .get(instance)
                .map_or_else(|| Arc::new(Backend::new(instance.clone())), |existing| Arc::clone(existing))
        };
        let backends: Vec<_> = instances.iter().map(backend).collect();
        let leader = leader.and_then(|address| backends.iter().find(|backend| backend.address == address).cloned());
        let remaining: BTreeSet<u64> = backends.iter().map(|backend| backend.id).collect();
        let mut removed = self.removed.lock();
        removed.retain(|backend| backend.strong_count() > 0);
        for backend in before.backends.iter().filter(|backend| !remaining.contains(&backend.id)) {
            backend.mark_removed();
            removed.push(Arc::downgrade(backend));
        }
        self.members.store(Arc::new(Members { backends, leader }));
        drop(removed);

        if self.meter.get().is_some() {
            self.members_changed.notify_waiters();
        }
    }

    /// Waits until a service with a meter has a backend.
    pub(crate) async fn wait_for_members(&self) {
        loop {
            let changed = self.members_changed.notified();
            if !self.members.load().backends.is_empty() {
                return;
            }
            changed.await;
        }
    }

    /// Whether a request is in flight to a present or a former member.
    pub(crate) fn has_requests(&self) -> bool {
        let removed = self.removed.lock();
        let on_removed = removed.iter().filter_map(Weak::upgrade).any(|backend| backend.has_requests());
        on_removed || self.members.load().backends.iter().any(|backend| backend.has_requests())
    }

    /// Whether a healthy backend exists other than `except` and those in `tried`.
    pub(crate) fn has_other_healthy(&self, only_leader: bool, tried: &[u64], except: u64) -> bool {
        let members = self.members.load();
        let now_ms = elapsed_ms();
        let is_usable = |backend: &Arc<Backend>| {
            backend.id != except && !tried.contains(&backend.id) && backend.health(now_ms) == Health::Healthy
        };
        !only_leader && members.backends.iter().any(is_usable)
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
            && !backend.is_hung()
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
    use crate::backend::health::{BackendFailure, ejection_duration};

    fn instances(ports: &[u16]) -> Vec<Instance> {
        ports.iter().map(|port| Instance::new(SocketAddr::from(([10, 0, 0, 1], *port)))).collect()
    }

    fn chosen(service: &Service, only_leader: bool) -> Option<u16> {
        service.choose(only_leader, None, &[]).map(|in_flight| in_flight.0.address.port())
    }

    #[test]
    fn leader_routes_use_only_the_leader() {
        let service = Service::new("s");
        service.update(&instances(&[1, 2]), None);
        assert_eq!(chosen(&service, true), None);
        for leader in [2, 1] {
            service.update(&instances(&[1, 2]), Some(SocketAddr::from(([10, 0, 0, 1], leader))));
            assert_eq!(chosen(&service, true), Some(leader));
        }
        service.update(&instances(&[1]), Some(SocketAddr::from(([10, 0, 0, 1], 2))));
        assert_eq!(chosen(&service, true), None, "an unregistered leader gets no requests");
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
        assert_ne!(service.members().backends[0].id, first.0.id, "a re-registered backend gets a new id");
        drop(first);
    }

    #[test]
    fn a_failing_backend_is_ejected_for_a_while() {
        let service = Service::new("s");
        service.update(&instances(&[1, 2]), None);
        let backend = Arc::clone(&service.members().backends[0]);
        backend.record_failure(BackendFailure::Connect);
        assert!((0..100).all(|_| chosen(&service, false) == Some(2)));
        backend.record_success();
        assert!((0..100).any(|_| chosen(&service, false) == Some(1)));
        backend.record_failure(BackendFailure::Response);
        backend.record_failure(BackendFailure::Response);
        assert!((0..100).any(|_| chosen(&service, false) == Some(1)), "two mistakes are forgiven");
        backend.record_failure(BackendFailure::Response);
        assert!((0..100).all(|_| chosen(&service, false) == Some(2)));
        assert_eq!([1, 2, 5, 9, u32::MAX].map(|n| ejection_duration(n).as_millis()), [500, 1000, 8000, 30_000, 30_000]);
    }
}
