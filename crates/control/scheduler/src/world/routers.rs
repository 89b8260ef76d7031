//! The routes and backends of all routers. They mostly have the same ones, so each is stored once, with a bit per router.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bit_set::BitSet;
use flynn_router_snapshot::Snapshot;
use flynn_types::id::JobUuid;
use flynn_types::router::{StreamEvent, StreamEventKind};

#[derive(Clone, Default)]
pub(crate) struct Routers {
    /// The number of each router's bit, by its id.
    bits: BTreeMap<String, usize>,
    /// By route, then by service: the routers at which the route leads there.
    routes: HashMap<String, BTreeMap<String, BitSet>>,
    /// An index of `routes`.
    routes_by_service: HashMap<String, BTreeSet<String>>,
    backends: HashMap<JobUuid, Backend>,
}

#[derive(Clone, Default)]
struct Backend {
    /// The routers that send it new requests.
    up: BitSet,
    /// The same, and those that still wait for its responses. Never empty.
    in_use: BitSet,
}

impl Routers {
    /// Forgets a router and returns its backends, which no longer wait for it.
    pub(crate) fn remove(&mut self, router: &str) -> BTreeSet<JobUuid> {
        let Some(bit) = self.bits.remove(router) else { return BTreeSet::new() };
        for route in Vec::from_iter(self.routes.keys().cloned()) {
            self.remove_route(bit, &route);
        }

        let used = self.backends.iter().filter(|(_, backend)| backend.in_use.contains(bit));
        let jobs: BTreeSet<_> = used.map(|(job, _)| *job).collect();
        jobs.iter().for_each(|job| self.remove_backend(bit, *job));
        jobs
    }

    pub(crate) fn add_snapshot(&mut self, router: &str, snapshot: &Snapshot) {
        let bit = self.bit_of(router);
        snapshot.routes.iter().for_each(|(route, service)| self.set_route(bit, route, service));
        snapshot.jobs.iter().for_each(|job| self.set_backend(bit, *job, true));
    }

    /// Applies a router's event. Returns the affected job.
    pub(crate) fn apply(&mut self, router: &str, event: &StreamEvent) -> Option<JobUuid> {
        let bit = self.bit_of(router);
        let job = event.backend.as_ref().and_then(|backend| JobUuid::from_job_id(&backend.job_id));
        match (event.event, &event.route) {
            // Routers announce the backends only of such routes.
            (StreamEventKind::Set, Some(route)) if route.drain_backends => {
                self.set_route(bit, &route.id, &route.service)
            }
            (StreamEventKind::Set | StreamEventKind::Remove, route) => self.remove_route(bit, &route.as_ref()?.id),
            (StreamEventKind::BackendUp, _) => self.set_backend(bit, job?, true),
            (StreamEventKind::BackendDown, _) => self.set_backend(bit, job?, false),
            (StreamEventKind::BackendDrained, _) => self.remove_backend(bit, job?),
        }
        job
    }

    /// Whether all routers with a route to the service send requests to the job.
    pub(crate) fn all_send_to(&self, service: &str, job: JobUuid) -> bool {
        let backend = self.backends.get(&job);
        let mut routes = self.routes_by_service.get(service).into_iter().flatten();
        routes.all(|route| backend.is_some_and(|backend| self.routes[route][service].is_subset(&backend.up)))
    }

    /// Whether a route leads to the service.
    pub(crate) fn is_routed(&self, service: &str) -> bool {
        self.routes_by_service.contains_key(service)
    }

    /// Whether some router may still send requests to the job.
    pub(crate) fn is_backend(&self, job: JobUuid) -> bool {
        self.backends.contains_key(&job)
    }

    pub(crate) fn forget(&mut self, job: JobUuid) {
        self.backends.remove(&job);
    }

    /// Returns the router's bit. A new router is assigned the lowest free one.
    fn bit_of(&mut self, router: &str) -> usize {
        if let Some(bit) = self.bits.get(router) {
            return *bit;
        }
        let taken: BitSet = self.bits.values().copied().collect();
        let bit = (0..self.bits.len()).find(|bit| !taken.contains(*bit)).unwrap_or(self.bits.len());
        self.bits.insert(router.to_owned(), bit);
        bit
    }

    fn set_route(&mut self, bit: usize, route: &str, service: &str) {
        // Normally other routers have reported the same already.
        if let Some(services) = self.routes.get_mut(route)
            && services.len() == 1
            && let Some(routers) = services.get_mut(service)
        {
            routers.insert(bit);
            return;
        }

        self.remove_route(bit, route);
        let routers = self.routes.entry(route.to_owned()).or_default().entry(service.to_owned()).or_default();
        if routers.is_empty() {
            self.routes_by_service.entry(service.to_owned()).or_default().insert(route.to_owned());
        }
        routers.insert(bit);
    }

    fn remove_route(&mut self, bit: usize, route: &str) {
        let Some(services) = self.routes.get_mut(route) else { return };
        services.retain(|service, routers| {
            routers.remove(bit);
            if routers.is_empty()
                && let Some(routes) = self.routes_by_service.get_mut(service)
            {
                routes.remove(route);
                if routes.is_empty() {
                    self.routes_by_service.remove(service);
                }
            }
            !routers.is_empty()
        });
        if services.is_empty() {
            self.routes.remove(route);
        }
    }

    fn set_backend(&mut self, bit: usize, job: JobUuid, is_up: bool) {
        let backend = self.backends.entry(job).or_default();
        backend.in_use.insert(bit);
        if is_up {
            backend.up.insert(bit);
        } else {
            backend.up.remove(bit);
        }
    }

    fn remove_backend(&mut self, bit: usize, job: JobUuid) {
        let Some(backend) = self.backends.get_mut(&job) else { return };
        backend.up.remove(bit);
        backend.in_use.remove(bit);
        if backend.in_use.is_empty() {
            self.backends.remove(&job);
        }
    }
}
