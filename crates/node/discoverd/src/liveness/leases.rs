//! The leases. Pure: time is an argument.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::registry::{Expiry, Registry};

/// This many instances may always expire in one scan.
const MIN_EXPIRY_BATCH: usize = 32;
/// In a large cluster, one in this many instances may expire in one scan.
const EXPIRY_BATCH_DIVISOR: usize = 20;

/// When each registration was last confirmed.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    ttl: Duration,
    /// No lease expires before this time.
    grace_until: Option<Instant>,
    services: HashMap<String, HashMap<String, Lease>>,
    /// The number of the last scan.
    scan: u64,
}

#[derive(Debug)]
struct Lease {
    renewed: Instant,
    epoch: u64,
    /// Its expiry is being committed. A heartbeat is too late now; the instance must register again.
    expiring: bool,
    last_scan: u64,
}

impl Leases {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, ..Self::default() }
    }

    /// Starts a leader's term: all leases restart, and none expires for twice the TTL.
    pub(crate) fn reset(&mut self, now: Instant) {
        self.services.clear();
        self.grace_until = Some(now + 2 * self.ttl);
    }

    /// Renews the lease of a registration that the caller found in the registry. Returns false if it is too late.
    pub(crate) fn renew(&mut self, service: &str, id: &str, epoch: u64, now: Instant) -> bool {
        if let Some(lease) = self.services.get_mut(service).and_then(|s| s.get_mut(id)) {
            if lease.epoch > epoch || lease.expiring && lease.epoch == epoch {
                return false;
            }
            (lease.renewed, lease.epoch, lease.expiring) = (now, epoch, false);
            return true;
        }
        let lease = Lease { renewed: now, epoch, expiring: false, last_scan: self.scan };
        self.services.entry(service.to_owned()).or_default().insert(id.to_owned(), lease);
        true
    }

    /// Extends all leases by a period in which heartbeats could not be received.
    pub(crate) fn extend_all(&mut self, gap: Duration) {
        for lease in self.services.values_mut().flat_map(HashMap::values_mut) {
            lease.renewed += gap;
        }
        if let Some(until) = &mut self.grace_until {
            *until += gap;
        }
    }

    /// Starts leases for new registrations and drops those of removed ones.
    pub(crate) fn sync_with(&mut self, registry: &Registry, now: Instant) {
        self.scan += 1;
        let scan = self.scan;
        let services = &mut self.services;
        registry.for_each_instance(|name, id, epoch| {
            if !services.contains_key(name) {
                services.insert(name.to_owned(), HashMap::new());
            }
            let Some(leases) = services.get_mut(name) else { return };
            match leases.get_mut(id) {
                Some(lease) => {
                    lease.last_scan = scan;
                    if lease.epoch < epoch {
                        (lease.renewed, lease.epoch, lease.expiring) = (now, epoch, false);
                    }
                }
                None => {
                    leases.insert(id.to_owned(), Lease { renewed: now, epoch, expiring: false, last_scan: scan });
                }
            }
        });
        services.retain(|_, leases| {
            leases.retain(|_, lease| lease.last_scan == scan);
            !leases.is_empty()
        });
    }

    /// Returns the leases to expire now, oldest heartbeat first, and marks them as expiring. If most instances are
    /// silent at once, the fault is more likely ours, so they get twice the TTL. The number per scan is always limited.
    pub(crate) fn start_expiries(&mut self, now: Instant) -> Vec<Expiry> {
        if self.grace_until.is_some_and(|until| now < until) {
            return Vec::new();
        }
        let total: usize = self.services.values().map(HashMap::len).sum();
        let silent_for = |limit: Duration| {
            move |lease: &Lease| !lease.expiring && now.saturating_duration_since(lease.renewed) >= limit
        };
        let is_overdue = silent_for(self.ttl);
        let overdue = self.services.values().flat_map(HashMap::values).filter(|l| is_overdue(l)).count();
        let suspicious = overdue > MIN_EXPIRY_BATCH && overdue * 2 > total;
        let limit = if suspicious { 2 * self.ttl } else { self.ttl };
        let is_overdue = silent_for(limit);
        let mut expired: Vec<(Instant, Expiry)> = Vec::new();
        for (service, leases) in &self.services {
            for (id, lease) in leases.iter().filter(|(_, l)| is_overdue(l)) {
                let expiry = Expiry { service: service.clone(), id: id.clone(), epoch: lease.epoch };
                expired.push((lease.renewed, expiry));
            }
        }
        expired.sort_by(|a, b| (a.0, &a.1.service, &a.1.id).cmp(&(b.0, &b.1.service, &b.1.id)));
        expired.truncate(MIN_EXPIRY_BATCH.max(total / EXPIRY_BATCH_DIVISOR));
        let expired: Vec<Expiry> = expired.into_iter().map(|(_, expiry)| expiry).collect();
        self.mark(&expired, true);
        expired
    }

    /// Unmarks leases whose expiry could not be committed.
    pub(crate) fn cancel_expiries(&mut self, expiries: &[Expiry]) {
        self.mark(expiries, false);
    }

    fn mark(&mut self, expiries: &[Expiry], expiring: bool) {
        for Expiry { service, id, epoch } in expiries {
            let lease = self.services.get_mut(service).and_then(|s| s.get_mut(id));
            if let Some(lease) = lease.filter(|l| l.epoch == *epoch) {
                lease.expiring = expiring;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use flynn_types::discoverd::{Instance, LeaderType};

    use super::*;
    use crate::registry::Command;

    const TTL: Duration = Duration::from_secs(10);

    struct World {
        registry: Registry,
        leases: Leases,
        start: Instant,
        index: u64,
    }

    impl World {
        fn with(instances: usize) -> Self {
            let mut world =
                Self { registry: Registry::default(), leases: Leases::new(TTL), start: Instant::now(), index: 0 };
            world.apply(Command::AddService { service: "a".into(), leader_type: LeaderType::Oldest });
            for number in 0..instances {
                world.register(number);
            }
            world.leases.reset(world.start);
            world.leases.sync_with(&world.registry, world.start);
            world
        }

        fn apply(&mut self, command: Command) {
            self.index += 1;
            self.registry.apply(self.index, command).0.unwrap();
        }

        fn register(&mut self, number: usize) {
            self.apply(Command::AddInstance { service: "a".into(), instance: instance(number) });
        }

        fn at(&self, seconds: u64) -> Instant {
            self.start + Duration::from_secs(seconds)
        }

        fn heartbeat(&mut self, number: usize, seconds: u64) -> bool {
            let (id, now) = (instance(number).id, self.at(seconds));
            let epoch = self.registry.epoch("a", &id).unwrap();
            self.leases.renew("a", &id, epoch, now)
        }

        fn scan_at(&mut self, seconds: u64) -> Vec<String> {
            let now = self.at(seconds);
            self.leases.sync_with(&self.registry, now);
            self.leases.start_expiries(now).into_iter().map(|e| e.id).collect()
        }
    }

    fn instance(number: usize) -> Instance {
        Instance::new("tcp", &format!("10.0.0.1:{number}"), BTreeMap::new())
    }

    #[test]
    fn no_lease_expires_for_twice_the_ttl_after_an_election() {
        let mut world = World::with(2);
        assert!(world.scan_at(19).is_empty());
        assert!(world.heartbeat(1, 19));
        assert_eq!(world.scan_at(20), [instance(0).id]);
    }

    #[test]
    fn a_lease_expires_when_heartbeats_stop() {
        let mut world = World::with(1);
        for second in (5..100).step_by(5) {
            assert!(world.heartbeat(0, second));
            assert!(world.scan_at(second + 4).is_empty());
        }
        assert!(world.scan_at(104).is_empty());
        assert_eq!(world.scan_at(105), [instance(0).id]);
    }

    #[test]
    fn a_heartbeat_for_an_expiring_lease_is_refused() {
        let mut world = World::with(1);
        assert_eq!(world.scan_at(20).len(), 1);
        assert!(!world.heartbeat(0, 20));
        world.register(0); // through the log, with a new epoch
        assert!(world.scan_at(21).is_empty());
        assert!(world.heartbeat(0, 21));
    }

    #[test]
    fn an_uncommitted_expiry_is_retried() {
        let mut world = World::with(1);
        let now = world.at(20);
        let expired = world.leases.start_expiries(now);
        assert!(world.leases.start_expiries(now).is_empty());
        world.leases.cancel_expiries(&expired);
        assert_eq!(world.leases.start_expiries(now), expired);
    }

    #[test]
    fn a_pause_of_the_leader_extends_leases() {
        let mut world = World::with(1);
        world.heartbeat(0, 25);
        world.leases.extend_all(Duration::from_secs(60));
        assert!(world.scan_at(94).is_empty());
        assert_eq!(world.scan_at(95).len(), 1);
    }

    #[test]
    fn mass_expiry_waits_twice_the_ttl_and_runs_in_batches() {
        let mut world = World::with(1000);
        (0..1000).for_each(|n| assert!(world.heartbeat(n, 20)));
        assert!(world.scan_at(30).is_empty());
        assert!(world.scan_at(39).is_empty());
        assert_eq!(world.scan_at(40).len(), 50);
        // A minority expires after the TTL, but in batches.
        let mut world = World::with(1000);
        (0..1000).for_each(|n| assert!(world.heartbeat(n, 20)));
        (0..700).for_each(|n| assert!(world.heartbeat(n, 25)));
        assert_eq!(world.scan_at(30).len(), 50);
        // A small number expires at once.
        let mut world = World::with(30);
        (0..30).for_each(|n| assert!(world.heartbeat(n, 20)));
        assert_eq!(world.scan_at(30).len(), 30);
    }

    #[test]
    fn a_scan_allocates_nothing_for_services_without_instances() {
        let mut world = World::with(0);
        for number in 0..500 {
            world.apply(Command::AddService { service: format!("app{number}"), leader_type: LeaderType::Oldest });
        }

        world.scan_at(1);

        assert_eq!(world.leases.services.capacity(), 0);
    }

    #[test]
    fn a_removed_instance_has_no_lease() {
        let mut world = World::with(1);
        world.apply(Command::RemoveInstance { service: "a".into(), id: instance(0).id });
        assert!(world.scan_at(60).is_empty());
    }
}
