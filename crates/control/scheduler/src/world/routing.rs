//! Tracks which jobs are registered in discovery and receive traffic from routers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use flynn_types::id::JobUuid;
use flynn_types::router::{StreamEvent, StreamEventKind};

use crate::time::Time;

/// How long to wait for routers to add a backend, or to drain one.
pub const ROUTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Services, their jobs, and what routers know of both.
#[derive(Clone, Default)]
pub(crate) struct Routing {
    /// By service, then by instance: the job behind it.
    services: BTreeMap<String, BTreeMap<String, JobUuid>>,
    /// Since when a job is registered.
    up: HashMap<JobUuid, Time>,
    routers: BTreeMap<String, Router>,
}

#[derive(Clone, Default)]
struct Router {
    /// Service by route.
    routes: HashMap<String, String>,
    /// The number of routes to each service that has one.
    route_counts: HashMap<String, usize>,
    /// Jobs it sends requests to, and whether it still does.
    backends: HashMap<JobUuid, Backend>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backend {
    Up,
    Down,
}

impl Router {
    fn set_route(&mut self, id: &str, service: &str) {
        self.remove_route(id);
        self.routes.insert(id.to_owned(), service.to_owned());
        *self.route_counts.entry(service.to_owned()).or_default() += 1;
    }

    fn remove_route(&mut self, id: &str) {
        let Some(service) = self.routes.remove(id) else { return };
        if let Some(count @ 2..) = self.route_counts.remove(&service) {
            self.route_counts.insert(service, count - 1);
        }
    }
}

impl Routing {
    /// An instance of a service was registered.
    pub(crate) fn instance_up(&mut self, service: &str, instance: &str, job: JobUuid, now: Time) {
        self.services.entry(service.to_owned()).or_default().insert(instance.to_owned(), job);
        self.up.entry(job).or_insert(now);
    }

    /// Removes an instance and returns its job.
    pub(crate) fn instance_down(&mut self, service: &str, instance: &str) -> Option<JobUuid> {
        let instances = self.services.get_mut(service)?;
        let job = instances.remove(instance);
        if instances.is_empty() {
            self.services.remove(service);
        }
        self.up.remove(&job?);
        job
    }

    /// The service is watched no longer.
    pub(crate) fn forget_service(&mut self, service: &str) {
        for job in self.services.remove(service).into_iter().flatten().map(|(_, job)| job) {
            self.up.remove(&job);
        }
    }

    /// Resets a router's state when its event stream opens.
    pub(crate) fn router_up(&mut self, router: &str) {
        self.routers.insert(router.to_owned(), Router::default());
    }

    /// Forgets a router and returns its backends, which no longer wait for it.
    pub(crate) fn router_down(&mut self, router: &str) -> Vec<JobUuid> {
        let backends = self.routers.remove(router).map(|router| router.backends).unwrap_or_default();
        BTreeSet::from_iter(backends.into_keys()).into_iter().collect()
    }

    /// Applies a router's event. Returns the affected job.
    pub(crate) fn router_event(&mut self, router: &str, event: &StreamEvent) -> Option<JobUuid> {
        let router = self.routers.entry(router.to_owned()).or_default();
        if let Some(route) = &event.route {
            match event.event {
                // Routers announce the backends only of such routes.
                StreamEventKind::Set if route.drain_backends => router.set_route(&route.id, &route.service),
                StreamEventKind::Set | StreamEventKind::Remove => router.remove_route(&route.id),
                StreamEventKind::BackendUp | StreamEventKind::BackendDown | StreamEventKind::BackendDrained => {}
            }
        }
        let backend = event.backend.as_ref()?;
        let job = JobUuid::from_job_id(&backend.job_id)?;
        let state = match event.event {
            StreamEventKind::BackendUp => Some(Backend::Up),
            StreamEventKind::BackendDown => Some(Backend::Down),
            StreamEventKind::BackendDrained => None,
            StreamEventKind::Set | StreamEventKind::Remove => return None,
        };
        match state {
            Some(state) => router.backends.insert(job, state),
            None => router.backends.remove(&job),
        };
        Some(job)
    }

    /// Succeeds if the job is ready for traffic. Otherwise returns when the wait for routers times out, or `None` if
    /// the job is not registered.
    pub(crate) fn serves(&self, service: &str, job: JobUuid, now: Time) -> Result<(), Option<Time>> {
        let since = *self.up.get(&job).ok_or(None)?;
        let mut with_route = self.routers.values().filter(|router| router.route_counts.contains_key(service));
        let all_up = with_route.all(|router| router.backends.get(&job) == Some(&Backend::Up));
        let limit = since + ROUTER_TIMEOUT;
        if all_up || now >= limit { Ok(()) } else { Err(Some(limit)) }
    }

    /// Whether a route leads to the service.
    pub(crate) fn is_routed(&self, service: &str) -> bool {
        self.routers.values().any(|router| router.route_counts.contains_key(service))
    }

    /// Whether some service has the job.
    pub(crate) fn is_registered(&self, job: JobUuid) -> bool {
        self.up.contains_key(&job)
    }

    /// Whether some router may still send requests to the job.
    pub(crate) fn is_backend(&self, job: JobUuid) -> bool {
        self.routers.values().any(|router| router.backends.contains_key(&job))
    }

    pub(crate) fn forget(&mut self, job: JobUuid) {
        self.up.remove(&job);
        for router in self.routers.values_mut() {
            router.backends.remove(&job);
        }
    }
}
