//! The peers of a replicated database.

use std::time::Duration;

use flynn_discoverd_client::Client as Discoverd;
use flynn_inventory::{PeerData, host_of, registration_of};
use flynn_sirenia_client::Client as PeerClient;
use flynn_types::discoverd::Instance;
use flynn_types::report::PeerReport;
use flynn_types::sirenia::{ClusterState, DatabaseInfo, IdKey, Role};
use futures_util::future::join_all;

use crate::LifecycleError;

/// The controller's database. Its service and process type have this name.
pub(crate) const POSTGRES: &str = "postgres";
/// A primary, its sync, and one peer to replace either.
const MIN_PEERS: usize = 3;
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// After this long, a peer that has left exits by itself.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    pub(crate) service: String,
    pub(crate) is_singleton: bool,
    /// Its single peer keeps no data, and can start on any host.
    pub(crate) is_cache: bool,
    pub(crate) desired_peers: usize,
    /// The registered peers that have a role, in the order of replication.
    pub(crate) peers: Vec<Peer>,
    /// The host of a former primary that runs, and waits to become an async.
    pub(crate) deposed_host: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Peer {
    pub(crate) host: String,
    pub(crate) job: String,
    pub(crate) role: Role,
    /// A primary takes writes. A standby has caught up, according to its upstream.
    pub(crate) is_ready: bool,
    /// It did not report in time, so neither its state nor that of its downstream is known.
    pub(crate) is_silent: bool,
    /// `None` if it is silent.
    pub(crate) data: Option<PeerData>,
    /// The end of its log in bytes.
    pub(crate) position: Option<u64>,
    pub(crate) instance: Instance,
}

impl Database {
    pub(crate) async fn observe(discoverd: &Discoverd, service: &str, kind: &str) -> Result<Self, LifecycleError> {
        let key = IdKey::of_process_type(kind).unwrap_or_else(|| IdKey(String::new()));
        let state = discoverd.document::<Option<ClusterState>>(service).read().await?;
        let state = state.and_then(|revision| revision.value).unwrap_or_default();
        let instances = discoverd.instances(service).await?;
        let roles = [
            (Role::Primary, state.primary.as_slice()),
            (Role::Sync, state.sync.as_slice()),
            (Role::Async, &state.asyncs),
        ];

        let mut chain = Vec::new();
        for (role, members) in roles {
            for member in members {
                chain.extend(registration_of(&key, member, &instances).map(|instance| (role, instance.clone())));
            }
        }

        let infos = join_all(chain.iter().map(|(_, instance)| info(instance))).await;
        let caught_up: Vec<_> =
            infos.iter().flatten().filter_map(|upstream| upstream.synced_downstream.as_ref()).collect();
        let mut peers = Vec::new();
        for ((role, instance), info) in chain.into_iter().zip(&infos) {
            let job = instance.meta.get("FLYNN_JOB_ID").cloned().unwrap_or_default();
            let is_ready = match info {
                None => false,
                Some(info) if role == Role::Primary => info.read_write,
                Some(info) => info.running && caught_up.iter().any(|peer| key.same(peer, &instance)),
            };
            let position = info.as_ref().and_then(|info| parse_position(&info.xlog));
            let host = job.split('-').next().unwrap_or_default().to_owned();
            let data = info.as_ref().map(|info| PeerData::of(role, &state, Some(info)));
            peers.push(Peer { host, job, role, is_ready, is_silent: info.is_none(), data, position, instance });
        }

        // All jobs of a cache have the same, empty id.
        let is_cache = state.primary.as_ref().is_some_and(|peer| key.peer(peer).0 == uuid::Uuid::nil().to_string());
        let deposed = state.deposed.iter().find_map(|member| registration_of(&key, member, &instances));
        Ok(Self {
            deposed_host: deposed.map(|peer| host_of(peer).to_owned()),
            service: service.to_owned(),
            is_singleton: state.singleton,
            is_cache,
            desired_peers: if state.singleton { 1 } else { MIN_PEERS },
            peers,
        })
    }

    pub(crate) fn peer_on(&self, host: &str) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.host == host)
    }

    pub(crate) fn peers_on<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a Peer> {
        self.peers.iter().filter(move |peer| peer.host == host)
    }

    /// Returns a host with several peers, but only while the database has exactly the desired number of peers. An extra
    /// peer may share a host without harm, and a missing one has to return before another can move.
    pub(crate) fn shared_host(&self) -> Option<&str> {
        if self.peers.len() != self.desired_peers {
            return None;
        }
        self.peers.iter().map(|peer| peer.host.as_str()).find(|host| self.peers_on(host).count() > 1)
    }

    pub(crate) fn is_writable(&self) -> bool {
        let has = |role| self.peers.iter().any(|peer| peer.role == role && peer.is_ready);
        has(Role::Primary) && (self.is_singleton || has(Role::Sync))
    }

    /// Returns the first peer that has data, or that may have it.
    pub(crate) fn best_peer(&self) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.data != Some(PeerData::Unconfirmed))
    }

    /// Returns the host of the best peer if the peers cannot continue by themselves. That takes the primary or a sync that has
    /// caught up, and one more peer.
    pub(crate) fn stranded_host(&self) -> Option<&str> {
        if self.is_singleton {
            return None;
        }
        let Some(best) = self.best_peer() else { return self.deposed_host.as_deref() };

        let can_lead = best.role != Role::Async && best.data != Some(PeerData::Outdated);
        let has_partner = self.peers.len() > 1 || self.deposed_host.is_some();
        (!can_lead || !has_partner).then_some(&best.host)
    }

    pub(crate) fn peer_reports(&self) -> Vec<PeerReport> {
        let newest = self.peers.iter().filter_map(|peer| peer.position).max().unwrap_or_default();
        let report = |peer: &Peer| PeerReport {
            host: peer.host.clone(),
            role: peer.role.as_str().to_owned(),
            ready: peer.is_ready,
            lag_bytes: peer.position.map(|position| newest - position),
        };
        self.peers.iter().map(report).collect()
    }

    pub(crate) fn ready_peers(&self) -> usize {
        self.peers.iter().filter(|peer| peer.is_ready).count()
    }

    /// Fails with the number of peers unless all have caught up.
    pub(crate) fn check_whole(&self) -> Result<(), String> {
        let (ready, desired) = (self.ready_peers(), self.desired_peers.max(self.peers.len()));
        if ready >= desired { Ok(()) } else { Err(format!("{} has {ready} of {desired} peers", self.service)) }
    }

    /// Whether it runs with too few peers, which no amount of catching up would mend.
    pub(crate) fn lacks_a_peer(&self) -> bool {
        let running = self.peers.len() + usize::from(self.deposed_host.is_some());
        (1..self.desired_peers).contains(&running)
    }

    /// Whether two peers are left without any one of them.
    pub(crate) fn can_spare_a_peer(&self) -> bool {
        self.is_writable() && self.ready_peers() >= MIN_PEERS
    }
}

/// Asks a peer to leave, and waits until the others take writes. Were its job restarted sooner, it might keep its role.
pub(crate) async fn hand_over(
    discoverd: &Discoverd,
    service: &str,
    kind: &str,
    peer: &Peer,
) -> Result<(), LifecycleError> {
    let takeover = async {
        PeerClient::of(&peer.instance)?.stop().await?;
        while !Database::observe(discoverd, service, kind).await?.is_writable() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    let timeout = |_| LifecycleError::Other(format!("the other peers of {service} have not taken over yet"));
    tokio::time::timeout(TAKEOVER_TIMEOUT, takeover).await.map_err(timeout)?
}

async fn info(instance: &Instance) -> Option<DatabaseInfo> {
    let status = tokio::time::timeout(STATUS_TIMEOUT, async { PeerClient::of(instance)?.status().await }).await;
    status.ok().and_then(|status| status.ok()?.database)
}

/// Reads the `X/Y` at the end of PostgreSQL's position, which may begin with a generation.
fn parse_position(text: &str) -> Option<u64> {
    let (high, low) = text.rsplit(|it: char| it != '/' && !it.is_ascii_hexdigit()).next()?.split_once('/')?;
    Some(u64::from(u32::from_str_radix(high, 16).ok()?) << 32 | u64::from(u32::from_str_radix(low, 16).ok()?))
}
