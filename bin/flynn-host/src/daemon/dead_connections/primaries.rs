//! Resets the connections to a database server that is no longer the primary.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::{Duration, Instant};

use flynn_discoverd::RegistryHandle;
use flynn_network::{DeadPeer, Network};
use flynn_types::engine::{DATABASES, Directory, InstanceName};
use futures_util::future::join_all;

/// The least time between two checks. A check reads only memory, and its delay adds to the pause of a failover.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Further sweeps catch the clients that resolved the old address just before the change.
const SWEEP_PERIOD: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);
/// A former primary that lives may serve as a standby, and its busy connections are healthy.
const MIN_SILENCE_DURATION: Duration = Duration::from_secs(1);
/// The platform's own server, which the directory of instances lacks.
const PLATFORM_DATABASE: &str = "postgres";

#[derive(Default)]
struct Primaries {
    /// The last primary of each service, also while the service has none.
    current: BTreeMap<String, SocketAddrV4>,
    replaced: Vec<Replacement>,
    next_sweep_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Replacement {
    server: SocketAddrV4,
    pool_port: Option<u16>,
    /// MongoDB's drivers stay connected to all servers, and a primary that steps down keeps their connections.
    keeps_clients: bool,
    at: Instant,
}

/// Runs until it is cancelled.
pub(super) async fn follow(network: &Network, registry: &RegistryHandle) {
    let mut primaries = Primaries::default();
    let mut directory_index = None;
    let mut services = vec![PLATFORM_DATABASE.to_owned()];
    let mut changes = registry.changes();
    changes.mark_changed();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if primaries.replaced.is_empty() {
            let _ = changes.changed().await; // `registry` holds the sender
        }
        // Until then, the registry replays old failovers.
        if !registry.has_synced() {
            continue;
        }

        let index = registry.meta_index(DATABASES);
        if index != std::mem::replace(&mut directory_index, index) {
            let directory = registry.meta(DATABASES).unwrap_or_default().parse::<Directory>();
            services.truncate(1);
            services.extend(directory.ok().flatten().unwrap_or_default().instances.into_keys());
            primaries.current.retain(|service, _| services.contains(service));
        }

        let now = Instant::now();
        for service in &services {
            if let Some(server) = registry.leader(service).and_then(|leader| leader.addr.parse().ok()) {
                primaries.observe(service, server, now);
            }
        }

        let dead_peers = dead_peers_of(primaries.take_due(now), now).await;
        if !dead_peers.is_empty() {
            network.reset_connections(dead_peers).await;
        }
    }
}

async fn dead_peers_of(replacements: Vec<Replacement>, now: Instant) -> Vec<DeadPeer> {
    let probes = replacements.into_iter().map(|replacement| async move {
        let is_alive =
            replacement.keeps_clients && flynn_network::is_reachable(replacement.server.into(), PROBE_TIMEOUT).await;
        (!is_alive).then_some(replacement)
    });

    let mut dead_peers = Vec::new();
    for Replacement { server, pool_port, at, .. } in join_all(probes).await.into_iter().flatten() {
        let silent_since = at.min(now - MIN_SILENCE_DURATION);
        for port in pool_port.into_iter().chain([server.port()]) {
            dead_peers.push(DeadPeer { network: (*server.ip()).into(), port: Some(port), silent_since });
        }
    }
    dead_peers
}

impl Primaries {
    fn observe(&mut self, service: &str, server: SocketAddrV4, now: Instant) {
        // The role may have returned, or the address may belong to another instance by now.
        self.replaced.retain(|replacement| replacement.server != server);

        if let Some(previous) = self.current.insert(service.to_owned(), server).filter(|previous| *previous != server) {
            let engine = InstanceName::parse(service).map(|name| name.engine);
            let pool_port = engine.and_then(|engine| engine.pool_port);
            let keeps_clients = engine.is_some_and(|engine| engine.provider == "mongodb");
            self.replaced.push(Replacement { server: previous, pool_port, keeps_clients, at: now });
            self.next_sweep_at = None;
        }
    }

    /// Returns the former primaries if a sweep is due.
    fn take_due(&mut self, now: Instant) -> Vec<Replacement> {
        if self.next_sweep_at.is_some_and(|at| now < at) {
            return Vec::new();
        }
        self.next_sweep_at = Some(now + SWEEP_INTERVAL);

        let due = self.replaced.clone();
        self.replaced.retain(|replacement| now - replacement.at < SWEEP_PERIOD);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVICE: &str = "flynn-postgres-17";

    fn server(number: u8) -> SocketAddrV4 {
        SocketAddrV4::new([10, 213, number, 2].into(), 5432)
    }

    async fn due(primaries: &mut Primaries, now: Instant) -> Vec<String> {
        let dead_peers = dead_peers_of(primaries.take_due(now), now).await;
        dead_peers.iter().map(|peer| format!("{} {}", peer.network, peer.port.unwrap())).collect()
    }

    #[tokio::test]
    async fn a_failover_ends_the_connections_to_the_old_primary_and_its_pool() {
        let (mut primaries, start) = (Primaries::default(), Instant::now());
        primaries.observe(SERVICE, server(1), start);
        assert!(due(&mut primaries, start).await.is_empty());

        primaries.observe(SERVICE, server(2), start);
        assert_eq!(due(&mut primaries, start).await, ["10.213.1.2/32 6432", "10.213.1.2/32 5432"]);

        let times = (1..100).map(|tenths| start + Duration::from_millis(tenths * 100));
        assert_eq!(times.filter(|now| !primaries.take_due(*now).is_empty()).count(), 5);
    }

    #[tokio::test]
    async fn a_primary_that_gets_its_role_back_keeps_its_clients() {
        let (mut primaries, now) = (Primaries::default(), Instant::now());
        for number in [1, 2, 1] {
            primaries.observe(SERVICE, server(number), now);
        }

        assert_eq!(due(&mut primaries, now).await, ["10.213.2.2/32 6432", "10.213.2.2/32 5432"]);
    }

    #[tokio::test]
    async fn a_primary_of_mongodb_that_steps_down_keeps_its_clients() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let living = listener.local_addr().unwrap().to_string().parse().unwrap();
        let (mut primaries, now) = (Primaries::default(), Instant::now());
        for address in [living, server(2)] {
            primaries.observe("flynn-mongodb-8", address, now);
        }

        assert!(due(&mut primaries, now).await.is_empty());
    }
}
