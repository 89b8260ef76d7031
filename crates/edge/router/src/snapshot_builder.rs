//! Applies changes from sources to the routes, then builds and publishes the next snapshot. It is the only writer.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flynn_acme::{Domain, IssuedCertificate, View};
use flynn_types::discoverd::CONTROLLER_SERVICE;
use flynn_types::error::with_causes;
use flynn_types::router::Route;
use rustls::sign::CertifiedKey;
use tokio::sync::{mpsc, watch};
use tracing::{error, info, warn};

use crate::http::app_log::AppLog;
use crate::http::https_redirect::hsts;
use crate::http::policy::Policy;
use crate::proxy_protocol::Version as ProxyVersion;
use crate::route_dependencies::{Names, RefCountedNames};
use crate::service_backends::Service;
use crate::shared_state::{Shared, Snapshot};
use crate::source::Policies;
use crate::source::{Change, Membership};
use crate::table::Mount;
use crate::tls::{CertificateCache, Challenges};
use crate::validated_route::{BackendProtocol, HttpRoute, InvalidRoute, PortRoute, RouteBinding, route_binding};

/// Maximum number of changes applied before a snapshot is published.
const MAX_BATCH_SIZE: usize = 256;

/// Number of route changes after which unused certificates are pruned.
const PRUNE_THRESHOLD: u32 = 1000;
/// How long changes are applied without letting other tasks run.
const YIELD_INTERVAL: Duration = Duration::from_millis(5);
/// The state behind the snapshots.
pub(crate) struct SnapshotBuilder {
    shared: Arc<Shared>,
    /// The routes as the sources sent them, by id.
    routes: BTreeMap<Arc<str>, Arc<Route>>,
    policies: Policies,
    /// A route or a policy has changed since the last snapshot.
    has_route_changes: bool,
    next: Snapshot,
    services: BTreeMap<Arc<str>, Arc<Service>>,
    /// The latest instances of each service, including services from [`Change::Everything`] that no route names yet.
    memberships: BTreeMap<Box<str>, Membership>,
    /// Services of the last [`Change::Everything`].
    bundled_services: BTreeSet<Box<str>>,
    /// Services that the last [`Change::Everything`] dropped. Requests need them until the next snapshot is published.
    withdrawn: Vec<Box<str>>,
    /// Number of routes of a service that drain its backends, where there are any.
    draining: BTreeMap<Box<str>, usize>,
    certificates: CertificateCache,
    /// Changes since the last pruning that may have left a certificate without a route.
    changes_since_prune: u32,
    automatic: Arc<View>,
    invalid: BTreeSet<Box<str>>,
    needed_services: RefCountedNames,
    needed_domains: RefCountedNames,
    changed: watch::Sender<()>,
    synced: watch::Sender<bool>,
    complete: watch::Sender<bool>,
}

/// The channels on which the builder publishes its state.
pub(crate) struct Watchers {
    pub(crate) routed_services: watch::Receiver<Names>,
    /// Domains of routes whose certificates are automatic.
    pub(crate) automatic: watch::Receiver<Names>,
    pub(crate) changed: watch::Receiver<()>,
    pub(crate) synced: watch::Receiver<bool>,
    pub(crate) complete: watch::Receiver<bool>,
}

impl SnapshotBuilder {
    pub(crate) fn new(shared: Arc<Shared>) -> (Self, Watchers) {
        let (needed_services, routed_services) = RefCountedNames::new();
        let (needed_domains, automatic) = RefCountedNames::new();
        let (changed, changed_view) = watch::channel(());
        let (synced, synced_view) = watch::channel(false);
        let (complete, complete_view) = watch::channel(false);
        let builder = Self {
            shared,
            routes: BTreeMap::new(),
            policies: Policies::default(),
            has_route_changes: false,
            next: Snapshot::default(),
            services: BTreeMap::new(),
            memberships: BTreeMap::new(),
            bundled_services: BTreeSet::new(),
            withdrawn: Vec::new(),
            draining: BTreeMap::new(),
            certificates: CertificateCache::default(),
            changes_since_prune: 0,
            automatic: Arc::default(),
            invalid: BTreeSet::new(),
            needed_services,
            needed_domains,
            changed,
            synced,
            complete,
        };
        let watchers = Watchers {
            routed_services,
            automatic,
            changed: changed_view,
            synced: synced_view,
            complete: complete_view,
        };
        (builder, watchers)
    }

    /// Applies changes until all sources are gone.
    pub(crate) async fn run(mut self, mut changes: mpsc::Receiver<Change>) {
        let mut batch = Vec::new();
        while changes.recv_many(&mut batch, MAX_BATCH_SIZE).await > 0 {
            let mut budget = YieldBudget::default();
            for change in batch.drain(..) {
                self.apply(change, &mut budget).await;
            }
            self.publish();
        }
    }

    async fn apply(&mut self, change: Change, budget: &mut YieldBudget) {
        self.has_route_changes |= !matches!(change, Change::Members(_) | Change::Acme(_));
        match change {
            Change::Everything { routes, services } => {
                let bundled: BTreeSet<Box<str>> =
                    services.iter().map(|membership| membership.service.clone()).collect();
                // Services from another source stay unchanged.
                let removed: Vec<_> = self.bundled_services.difference(&bundled).cloned().collect();
                for service in &removed {
                    self.memberships.remove(service);
                }
                let current = services.iter().map(|membership| (membership.service.clone(), membership.clone()));
                self.memberships.extend(current);
                self.withdrawn.extend(removed);
                self.bundled_services = bundled;
                self.replace(routes, budget).await;
                services.iter().for_each(|membership| self.update(membership));
            }
            Change::Routes(routes) => self.replace(routes.into_iter().map(Arc::new).collect(), budget).await,
            Change::Policies(policies) => self.apply_policies(policies),
            Change::Set(route) => self.set(Arc::from(route)),
            Change::Remove { id } => self.remove(&id),
            Change::Acme(view) => self.apply_acme_view(view),
            Change::Members(membership) => {
                if self.services.contains_key(&*membership.service) {
                    self.update(&membership);
                    self.memberships.insert(membership.service.clone(), membership);
                }
            }
        }
        budget.yield_if_spent().await;
    }

    fn update(&self, membership: &Membership) {
        if let Some(service) = self.services.get(&*membership.service) {
            service.update(&membership.instances, membership.leader);
            self.announce(service);
        }
    }

    async fn replace(&mut self, routes: Vec<Arc<Route>>, budget: &mut YieldBudget) {
        let listed: HashSet<&str> = routes.iter().map(|route| &*route.id).collect();
        let removed: Vec<_> = self.routes.keys().filter(|id| !listed.contains(&***id)).cloned().collect();
        self.invalid.retain(|id| listed.contains(&**id));
        for id in removed {
            self.remove(&id);
            budget.yield_if_spent().await;
        }
        for route in routes {
            self.set(route);
            budget.yield_if_spent().await;
        }
        self.next.synced = true;
    }

    /// Adds or updates a route. An invalid route is skipped, and its previous version stays.
    fn set(&mut self, route: Arc<Route>) {
        if self.routes.get(&*route.id).is_some_and(|current| Arc::ptr_eq(current, &route) || *current == route) {
            return;
        }
        match self.validate(&route) {
            Ok(binding) => {
                self.invalid.remove(&*route.id);
                self.put(route, binding);
            }
            Err(err) => {
                error!(route_id = route.id, %err, "route cannot be used");
                self.invalid.insert((*route.id).into());
            }
        }
    }

    fn validate(&self, route: &Route) -> Result<RouteBinding, InvalidRoute> {
        let binding = route_binding(route)?;
        match binding {
            RouteBinding::Tcp { port, .. } if self.shared.settings.owns(port) => {
                Err(InvalidRoute::OwnPort { id: (*route.id).into(), port })
            }
            binding => Ok(binding),
        }
    }

    fn put(&mut self, route: Arc<Route>, binding: RouteBinding) {
        let id: Arc<str> = (*route.id).into();
        let previous = self.routes.remove(&id);
        // Add before removing, so that the count of an unchanged name never drops to zero.
        self.needed_services.add(&route.service);
        self.count_domain(&route, true);
        if let Some(previous) = &previous {
            self.count_domain(previous, false);
            let changes_protocol = previous.kind != route.kind || previous.is_udp() != route.is_udp();
            if previous.service != route.service || changes_protocol || previous.port != route.port {
                self.unmount(previous);
            }
            self.count_drain(previous, false);
            self.needed_services.remove(&previous.service);
            self.changes_since_prune += 1;
        }
        match binding {
            RouteBinding::Http { mount, protocol } => self.mount(&route, mount, protocol),
            RouteBinding::Tcp { port, proxy_header } => self.bind_port(&route, port, proxy_header),
            RouteBinding::Udp { port } => self.bind_port(&route, port, None),
        }
        self.count_drain(&route, true);
        self.shared.events.route_set(&route);
        if let Some(previous) = previous.filter(|previous| previous.service != route.service) {
            self.announce_named(&previous.service);
        }
        self.announce_named(&route.service);
        self.routes.insert(id, route);
    }

    fn bind_port(&mut self, route: &Route, port: u16, proxy_header: Option<ProxyVersion>) {
        let id: Arc<str> = (*route.id).into();
        let service = self.service(&route.service);
        let metrics = self.shared.metrics.route(&id, route);
        let bound = PortRoute { id: Arc::clone(&id), service, leader: route.leader, proxy_header, metrics };

        let ports = if route.is_udp() { &mut self.next.udp } else { &mut self.next.tcp };
        if let Some(other) = ports.insert(port, Arc::new(bound)).filter(|other| other.id != id) {
            warn!(route_id = %id, other = %other.id, port, "two routes have one port, the newer one gets it");
        }
    }

    /// Puts an HTTP route into the table with its current service and certificate.
    fn mount(&mut self, route: &Route, mount: Mount, protocol: BackendProtocol) {
        let id: Arc<str> = (*route.id).into();
        let policy = self.policies.get(&route.id).map(|served| &served.policy);
        let app_log = AppLog::of(route, policy.is_some_and(|policy| policy.log_requests));
        let policy = policy.map(|policy| Box::new(Policy::new(policy)));
        let http = HttpRoute {
            service: self.service(&route.service),
            leader: route.leader,
            cookie_path: route.sticky.then(|| crate::sticky_cookie::path_of(&route.path).into()),
            keep_alive: !route.disable_keep_alives,
            protocol,
            maintenance: route.maintenance,
            max_body: (route.max_body_bytes > 0).then_some(route.max_body_bytes),
            certificate: self.certificate(route),
            https_redirect: route.https_redirect,
            hsts: route.hsts.as_ref().map(hsts),
            policy,
            app_log,
            metrics: self.shared.metrics.route(&id, route),
        };
        if route.service == CONTROLLER_SERVICE && route.domain.parse::<Ipv4Addr>().is_ok() {
            self.next.dashboard_addresses.insert((route.created_at, Arc::clone(&id)), route.domain.as_str().into());
        }
        self.next.table.set(&id, mount, Arc::new(http));
    }

    /// Returns the route's automatic certificate if one is issued, otherwise its own.
    fn certificate(&mut self, route: &Route) -> Option<Arc<CertifiedKey>> {
        let automatic = issued(&self.automatic, route).map(|issued| (&*issued.chain, issued.key.expose().as_str()));
        [automatic, route.key_pair()].into_iter().flatten().find_map(|(chain, key)| {
            let certificate = self.certificates.get(chain.trim(), key.trim());
            certificate
                .inspect_err(|err| {
                    let reason = with_causes(err);
                    error!(route_id = route.id, reason, "certificate cannot be used: serving a fallback certificate");
                })
                .ok()
        })
    }

    /// Applies the current automatic certificates and pending challenges.
    fn apply_acme_view(&mut self, view: Arc<View>) {
        let before = std::mem::replace(&mut self.automatic, view);
        if before.challenges != self.automatic.challenges {
            let pending = self.automatic.challenges.values().map(|challenge| &**challenge);
            self.next.challenges = Arc::new(Challenges::new(pending));
        }
        let changed = |route: &&Arc<Route>| issued(&before, route) != issued(&self.automatic, route);
        self.remount(self.routes.values().filter(changed).cloned().collect());
    }

    fn apply_policies(&mut self, policies: Policies) {
        let before = std::mem::replace(&mut self.policies, policies);
        let changed = before.keys().chain(self.policies.keys()).filter(|id| before.get(*id) != self.policies.get(*id));
        self.remount(changed.filter_map(|id| self.routes.get(id.as_str())).cloned().collect());
    }

    fn remount(&mut self, routes: Vec<Arc<Route>>) {
        for route in routes {
            if let Ok(RouteBinding::Http { mount, protocol }) = route_binding(&route) {
                self.mount(&route, mount, protocol);
            }
        }
    }

    fn remove(&mut self, id: &str) {
        self.invalid.remove(id);
        let Some(route) = self.routes.remove(id) else { return };
        self.unmount(&route);
        self.count_drain(&route, false);
        self.needed_services.remove(&route.service);
        self.count_domain(&route, false);
        self.changes_since_prune += 1;
        self.announce_named(&route.service);
        self.shared.events.route_removed(&route);
    }

    /// Removes a route from the next snapshot and drops its metrics.
    fn unmount(&mut self, route: &Route) {
        self.next.table.remove(&route.id);
        self.next.dashboard_addresses.retain(|(_, id), _| **id != *route.id);
        for ports in [&mut self.next.tcp, &mut self.next.udp] {
            if ports.get(&route.port).is_some_and(|bound| *bound.id == *route.id) {
                ports.remove(&route.port);
            }
        }
        self.shared.metrics.forget(&route.id, &route.service);
    }

    fn count_drain(&mut self, route: &Route, is_added: bool) {
        if !route.drain_backends {
            return;
        }
        let count = self.draining.entry((*route.service).into()).or_default();
        *count = if is_added { *count + 1 } else { count.saturating_sub(1) };
        if *count == 0 {
            self.draining.remove(&*route.service);
        }
    }

    fn count_domain(&mut self, route: &Route, is_added: bool) {
        match &*route.managed_certificate_domain {
            "" => {}
            domain if is_added => self.needed_domains.add(domain),
            domain => self.needed_domains.remove(domain),
        }
    }

    fn announce_named(&self, service: &str) {
        if let Some(service) = self.services.get(service) {
            self.announce(service);
        }
    }

    /// Notifies subscribers of a service's backends, if one of its routes drains them.
    fn announce(&self, service: &Service) {
        let members = service.members();
        let announced = self.draining.contains_key(&*service.name).then_some(&**members);
        self.shared.events.set_backends(&service.name, announced);
    }

    /// Returns the service with this name. A new one starts with the instances reported so far.
    fn service(&mut self, name: &str) -> Arc<Service> {
        if let Some(service) = self.services.get(name) {
            return Arc::clone(service);
        }
        let service = Arc::new(Service::new(name));
        if let Some(current) = self.memberships.get(name) {
            service.update(&current.instances, current.leader);
        }
        self.services.insert(Arc::clone(&service.name), Arc::clone(&service));
        if name == flynn_types::source::RECEIVER_SERVICE {
            *self.shared.receivers.lock() = Arc::downgrade(&service);
        }
        service
    }

    /// Makes the applied changes visible to requests.
    fn publish(&mut self) {
        if self.needed_services.publish() {
            let needed = &self.needed_services;
            self.services.retain(|name, _| needed.contains(name));
            let bundled = &self.bundled_services;
            self.memberships.retain(|name, _| needed.contains(name) || bundled.contains(name));
        }
        self.needed_domains.publish();
        // Scanning all certificates on each change would cost more than keeping a few unused ones.
        if self.changes_since_prune >= PRUNE_THRESHOLD {
            self.certificates.prune();
            self.changes_since_prune = 0;
        }
        let metrics = &self.shared.metrics;
        metrics.routes.set(i64::try_from(self.routes.len()).unwrap_or(i64::MAX));
        metrics.routes_invalid.set(i64::try_from(self.invalid.len()).unwrap_or(i64::MAX));
        if self.next.synced && std::mem::take(&mut self.has_route_changes) {
            self.shared.demand_reports.update(&self.routes, &self.policies, &self.services);
        }
        self.shared.snapshot.store(Arc::new(self.next.clone()));
        for service in std::mem::take(&mut self.withdrawn) {
            if !self.memberships.contains_key(&service) {
                self.update(&Membership { service, ..Membership::default() });
            }
        }
        if self.next.synced && !self.synced.send_replace(true) {
            info!(routes = self.routes.len(), "routes are complete");
        }
        let complete = self.next.synced && self.services.keys().all(|name| self.memberships.contains_key(&**name));
        self.complete.send_if_modified(|current| std::mem::replace(current, complete) != complete);
        self.changed.send_replace(());
    }
}

/// The automatic certificate of a route, if there is one.
fn issued<'a>(view: &'a View, route: &Route) -> Option<&'a IssuedCertificate> {
    let domain: Domain = route.managed_certificate_domain.parse().ok()?;
    view.issued(&domain)
}

/// Yields to other tasks while a long list is applied.
struct YieldBudget {
    last: Instant,
}

impl Default for YieldBudget {
    fn default() -> Self {
        Self { last: Instant::now() }
    }
}

impl YieldBudget {
    async fn yield_if_spent(&mut self) {
        if self.last.elapsed() >= YIELD_INTERVAL {
            tokio::task::yield_now().await;
            self.last = Instant::now();
        }
    }
}
