//! Reads the state of a database cluster from discovery and from its peers, and asks peers to leave.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_sirenia_client::{Client as PeerClient, PeerError};
use flynn_types::discoverd::Instance;
use flynn_types::id::{JobId, ReleaseId};
use flynn_types::sirenia::{ClusterState, IdKey, PeerId, Role, Status};
use futures_util::future::join_all;
use tracing::{info, warn};
use uuid::Uuid;

use super::database_rollout_planner::{Database, Peer, Peers, Replication};
use super::rollout_planner::Release;

/// Timeout of a status request to a peer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Keys of the instance metadata that describe the peer's job.
const RELEASE_KEY: &str = "FLYNN_RELEASE_ID";
const JOB_KEY: &str = "FLYNN_JOB_ID";
const TYPE_KEY: &str = "FLYNN_PROCESS_TYPE";

fn metadata<'a>(instance: &'a Instance, key: &str) -> &'a str {
    instance.meta.get(key).map_or("", String::as_str)
}

/// A client of one database cluster.
#[derive(Clone, Debug)]
pub(super) struct ClusterClient {
    discovery: Discoverd,
    service: String,
    key: IdKey,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ClusterError {
    #[error("cannot look up the peers of {service}")]
    Discovery {
        service: String,
        #[source]
        err: DiscoverdError,
    },
    #[error("the state of {service} in discovery cannot be read: repair it")]
    State {
        service: String,
        #[source]
        err: serde_json::Error,
    },
    #[error("cannot ask the database peer {addr} to leave")]
    Peer {
        addr: String,
        #[source]
        err: PeerError,
    },
}

/// The cluster state and the instances of the service in discovery.
struct ServiceSnapshot {
    state: Option<ClusterState>,
    instances: Vec<Instance>,
}

impl ClusterClient {
    pub(super) fn new(discovery: &Discoverd, database: &Database) -> Self {
        // Peers without an id are identified by their address.
        let key = IdKey::of_process_type(&database.kind).unwrap_or_else(|| IdKey(String::new()));
        Self { discovery: discovery.clone(), service: database.service.clone(), key }
    }

    /// Returns the registered peers with their roles and replication status.
    pub(super) async fn observe(&self, old: Option<&ReleaseId>, new: &ReleaseId) -> Result<Peers, ClusterError> {
        let snapshot = self.snapshot().await?;
        let statuses = join_all(snapshot.instances.iter().map(async |instance| {
            let client = PeerClient::of(instance).ok()?;
            let status = tokio::time::timeout(STATUS_TIMEOUT, client.status()).await.ok()?.ok()?;
            Some((self.key.peer(instance), status))
        }));
        let statuses = statuses.await.into_iter().flatten().collect();
        let releases = [(old, Release::Old), (Some(new), Release::New)];
        let release_of = |instance: &Instance| {
            let id = ReleaseId::from(instance.meta.get(RELEASE_KEY)?.parse::<Uuid>().ok()?);
            releases.iter().find(|(candidate, _)| *candidate == Some(&id)).map(|(_, release)| *release)
        };
        Ok(peers(&self.key, &snapshot, &statuses, release_of))
    }

    /// Asks a peer to stop its database and leave. Succeeds if the peer is not registered.
    pub(super) async fn leave(&self, addr: &str) -> Result<(), ClusterError> {
        let snapshot = self.snapshot().await?;
        let Some(peer) = snapshot.instances.iter().find(|instance| instance.addr == addr) else { return Ok(()) };
        info!(service = self.service, addr, "asking a database peer to leave");
        let request = async { PeerClient::of(peer)?.stop().await };
        request.await.map_err(|err| ClusterError::Peer { addr: addr.to_owned(), err })
    }

    /// Returns whether the job is registered and responds to a status request.
    pub(super) async fn is_responding(&self, job: &JobId) -> Result<bool, ClusterError> {
        let snapshot = self.snapshot().await?;
        let Some(peer) = snapshot.instances.iter().find(|instance| metadata(instance, JOB_KEY) == job.as_str()) else {
            return Ok(false);
        };
        let status = async { PeerClient::of(peer)?.status().await };
        Ok(matches!(tokio::time::timeout(STATUS_TIMEOUT, status).await, Ok(Ok(_))))
    }

    /// Asks all peers that run as one-off jobs to leave.
    pub(super) async fn stop_preflight_jobs(&self) -> Result<(), ClusterError> {
        let snapshot = self.snapshot().await?;
        let is_one_off =
            |instance: &&Instance| !metadata(instance, JOB_KEY).is_empty() && metadata(instance, TYPE_KEY).is_empty();
        for one_off in snapshot.instances.iter().filter(is_one_off) {
            self.leave(&one_off.addr).await?;
        }
        Ok(())
    }

    async fn snapshot(&self) -> Result<ServiceSnapshot, ClusterError> {
        let meta = match self.discovery.meta(&self.service).await {
            Err(err) if err.is_not_found() => None,
            other => other.map_err(|err| self.discovery_error(err))?,
        };
        let state = meta.as_ref().map(ClusterState::from_meta).transpose().map_err(|err| self.state_error(err))?;
        let instances = self.discovery.instances(&self.service).await.map_err(|err| self.discovery_error(err))?;
        Ok(ServiceSnapshot { state: state.flatten(), instances })
    }

    fn discovery_error(&self, err: DiscoverdError) -> ClusterError {
        ClusterError::Discovery { service: self.service.clone(), err }
    }

    fn state_error(&self, err: serde_json::Error) -> ClusterError {
        warn!(service = self.service, %err, "service metadata is not a valid cluster state");
        ClusterError::State { service: self.service.clone(), err }
    }
}

/// Lists each registered peer once, with its role and replication status.
fn peers(
    key: &IdKey,
    snapshot: &ServiceSnapshot,
    statuses: &BTreeMap<PeerId, Status>,
    release_of: impl Fn(&Instance) -> Option<Release>,
) -> Peers {
    let Some(state) = &snapshot.state else { return Peers::default() };
    let chain: Vec<&Instance> = state.primary.iter().chain(&state.sync).chain(&state.asyncs).collect();
    let position = |instance: &Instance| chain.iter().position(|member| key.same(member, instance));
    let role = |instance: &Instance| match position(instance) {
        Some(0) if state.primary.is_some() => Role::Primary,
        Some(1) if state.sync.is_some() => Role::Sync,
        Some(_) => Role::Async,
        None if state.deposed.iter().any(|deposed| key.same(deposed, instance)) => Role::Deposed,
        None => Role::Unassigned,
    };
    let data = |instance: &Instance| {
        let own = statuses.get(&key.peer(instance));
        let complete = match position(instance) {
            Some(0) => own.and_then(|status| status.database.as_ref()).is_some_and(|database| database.read_write),
            // Only the upstream peer knows whether a standby has caught up.
            Some(position) => statuses
                .get(&key.peer(chain[position - 1]))
                .and_then(|status| status.database.as_ref()?.synced_downstream.as_ref())
                .is_some_and(|synced| key.same(synced, instance)),
            None => false,
        };
        let copies = own.is_some_and(|status| {
            let fails = status.peer.as_ref().is_none_or(|peer| peer.retry_pending.is_some());
            let is_stopped = status.database.as_ref().is_some_and(|database| !database.running);
            position(instance) > Some(0) && is_stopped && !fails
        });
        match (complete, copies) {
            (true, _) => Replication::Complete,
            (false, true) => Replication::Copying,
            (false, false) => Replication::Behind,
        }
    };
    // If a peer has two instances, the older one belongs to a job that has exited.
    let mut newest = BTreeMap::<PeerId, &Instance>::new();
    for instance in &snapshot.instances {
        let entry = newest.entry(key.peer(instance)).or_insert(instance);
        if entry.index < instance.index {
            *entry = instance;
        }
    }
    let mut present: Vec<&Instance> = newest.into_values().collect();
    present.sort_by_key(|instance| (position(instance).unwrap_or(usize::MAX), instance.index));
    let peer = |instance: &Instance| Peer {
        addr: instance.addr.clone(),
        release: release_of(instance),
        role: role(instance),
        data: data(instance),
    };
    // A singleton is always frozen. That does not matter, because no other peer has to take over.
    let frozen = state.freeze.as_ref().filter(|_| !state.singleton).map(|freeze| freeze.reason.clone());
    Peers { list: present.into_iter().map(peer).collect(), frozen, has_state: true }
}

#[cfg(test)]
mod tests {
    use flynn_types::sirenia::{DatabaseInfo, PeerInfo};

    use super::*;

    fn instance(name: &str, release: &str, index: u64) -> Instance {
        let meta =
            [("POSTGRES_ID", name), (RELEASE_KEY, release)].map(|(key, value)| (key.to_owned(), value.to_owned()));
        Instance { index, ..Instance::new("tcp", &format!("10.0.0.{index}:5432"), meta.into()) }
    }

    /// Returns the status of a running peer, modified by `change`.
    fn status(name: &str, synced: Option<&str>, change: impl FnOnce(&mut DatabaseInfo)) -> (PeerId, Status) {
        let mut database = DatabaseInfo { running: true, ..DatabaseInfo::default() };
        database.synced_downstream = synced.map(|name| instance(name, "", 0));
        change(&mut database);
        (PeerId(name.to_owned()), Status { peer: Some(PeerInfo::default()), database: Some(database) })
    }

    #[test]
    fn each_registered_peer_is_listed_once_with_its_replication_status() {
        let of = |name| instance(name, "old", 0);
        let state = ClusterState {
            generation: 2,
            primary: Some(of("p")),
            sync: Some(of("s")),
            asyncs: vec![of("gone"), of("a"), of("b")],
            deposed: vec![of("d")],
            ..ClusterState::default()
        };
        // The sync's job was replaced, and the old job's instance is still registered.
        let names = [("d", "new"), ("b", "new"), ("p", "old"), ("s", "old"), ("s", "new"), ("a", "x"), ("u", "old")];
        let instances = names.iter().zip(1..).map(|((name, release), index)| instance(name, release, index)).collect();
        let snapshot = ServiceSnapshot { state: Some(state), instances };
        let statuses = [
            status("p", Some("s"), |database| database.read_write = true),
            status("s", Some("gone"), |_| {}),
            status("a", Some("b"), |_| {}),
            status("b", None, |database| database.running = false),
            status("u", None, |database| database.running = false),
        ];
        let release = |instance: &Instance| match instance.meta[RELEASE_KEY].as_str() {
            "old" => Some(Release::Old),
            "new" => Some(Release::New),
            _ => None,
        };
        let key = IdKey::of_process_type("postgres").unwrap();
        let observed = peers(&key, &snapshot, &statuses.into(), release);
        let text = |peer: &Peer| format!("{} {:?} {} {:?}", peer.addr, peer.release, peer.role, peer.data);
        let expected = [
            "10.0.0.3:5432 Some(Old) primary Complete",
            "10.0.0.5:5432 Some(New) sync Complete",
            "10.0.0.6:5432 None async Behind",
            "10.0.0.2:5432 Some(New) async Complete",
            "10.0.0.1:5432 Some(New) deposed Behind",
            "10.0.0.7:5432 Some(Old) unassigned Behind",
        ];
        assert_eq!(observed.list.iter().map(text).collect::<Vec<_>>(), expected);
    }
}
