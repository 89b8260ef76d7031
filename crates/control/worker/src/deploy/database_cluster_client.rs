//! The cluster of a database's peers, as discovery and the peers themselves tell of it, and what they are asked to do.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_sirenia_client::{Client as PeerClient, PeerError};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, IdKey, PeerId, Role, Status};
use futures_util::future::join_all;
use tracing::{info, warn};
use uuid::Uuid;

use super::next::Release;
use super::peers::{Data, Database, Peer, Peers};

/// Longest time for a peer to say how it is.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// What an instance says of its job.
const RELEASE: &str = "FLYNN_RELEASE_ID";
const JOB: &str = "FLYNN_JOB_ID";
const TYPE: &str = "FLYNN_PROCESS_TYPE";

fn says<'a>(instance: &'a Instance, key: &str) -> &'a str {
    instance.meta.get(key).map_or("", String::as_str)
}

/// A database's cluster in discovery.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    discovery: Discoverd,
    service: String,
    key: IdKey,
}

/// Why a peer could not be asked for something.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClusterError {
    #[error("ask discovery for the peers of {service}")]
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
    #[error("ask the database peer {addr} to leave")]
    Peer {
        addr: String,
        #[source]
        err: PeerError,
    },
}

/// What discovery has.
struct ServiceSnapshot {
    state: Option<ClusterState>,
    instances: Vec<Instance>,
}

impl Cluster {
    pub(super) fn new(discovery: &Discoverd, database: &Database) -> Self {
        // Peers that do not say who they are have their addresses for names.
        let key = IdKey::of_process_type(&database.kind).unwrap_or_else(|| IdKey(String::new()));
        Self { discovery: discovery.clone(), service: database.service.clone(), key }
    }

    /// How the cluster is now.
    pub(super) async fn look(&self, old: Option<Uuid>, new: Uuid) -> Result<Peers, ClusterError> {
        let known = self.known().await?;
        let statuses = join_all(known.instances.iter().map(async |instance| {
            let client = PeerClient::of(instance).ok()?;
            let status = tokio::time::timeout(STATUS_TIMEOUT, client.status()).await.ok()?.ok()?;
            Some((self.key.peer(instance), status))
        }));
        let statuses = statuses.await.into_iter().flatten().collect();
        let releases = [(old, Release::Old), (Some(new), Release::New)];
        let release_of = |instance: &Instance| {
            let id: Uuid = instance.meta.get(RELEASE)?.parse().ok()?;
            releases.iter().find(|(known, _)| *known == Some(id)).map(|(_, release)| *release)
        };
        Ok(peers(&self.key, &known, &statuses, release_of))
    }

    /// Has a peer stop its database and leave. One that is gone has left.
    pub(super) async fn leave(&self, addr: &str) -> Result<(), ClusterError> {
        let known = self.known().await?;
        let Some(peer) = known.instances.iter().find(|instance| instance.addr == addr) else { return Ok(()) };
        info!(service = self.service, addr, "a database peer is asked to leave");
        let asked = async { PeerClient::of(peer)?.stop().await };
        asked.await.map_err(|err| ClusterError::Peer { addr: addr.to_owned(), err })
    }

    /// Whether a job is registered, and answers.
    pub(super) async fn has(&self, job: &str) -> Result<bool, ClusterError> {
        let known = self.known().await?;
        let Some(peer) = known.instances.iter().find(|instance| says(instance, JOB) == job) else { return Ok(false) };
        let status = async { PeerClient::of(peer)?.status().await };
        Ok(matches!(tokio::time::timeout(STATUS_TIMEOUT, status).await, Ok(Ok(_))))
    }

    /// Has peers leave that are one-off jobs.
    pub(super) async fn end_trials(&self) -> Result<(), ClusterError> {
        let known = self.known().await?;
        let is_trial = |instance: &&Instance| !says(instance, JOB).is_empty() && says(instance, TYPE).is_empty();
        for trial in known.instances.iter().filter(is_trial) {
            self.leave(&trial.addr).await?;
        }
        Ok(())
    }

    async fn known(&self) -> Result<ServiceSnapshot, ClusterError> {
        let meta = match self.discovery.meta(&self.service).await {
            Err(err) if err.is_not_found() => None,
            other => other.map_err(|err| self.away(err))?,
        };
        let state = meta.as_ref().map(ClusterState::from_meta).transpose().map_err(|err| self.unreadable(err))?;
        let instances = self.discovery.instances(&self.service).await.map_err(|err| self.away(err))?;
        Ok(ServiceSnapshot { state: state.flatten(), instances })
    }

    fn away(&self, err: DiscoverdError) -> ClusterError {
        ClusterError::Discovery { service: self.service.clone(), err }
    }

    fn unreadable(&self, err: serde_json::Error) -> ClusterError {
        warn!(service = self.service, %err, "the service's metadata is no cluster state");
        ClusterError::State { service: self.service.clone(), err }
    }
}

/// Each registered peer once, with its role and how much it has.
fn peers(
    key: &IdKey,
    known: &ServiceSnapshot,
    statuses: &BTreeMap<PeerId, Status>,
    release_of: impl Fn(&Instance) -> Option<Release>,
) -> Peers {
    let Some(state) = &known.state else { return Peers::default() };
    let chain: Vec<&Instance> = state.primary.iter().chain(&state.sync).chain(&state.asyncs).collect();
    let place = |instance: &Instance| chain.iter().position(|member| key.same(member, instance));
    let role = |instance: &Instance| match place(instance) {
        Some(0) if state.primary.is_some() => Role::Primary,
        Some(1) if state.sync.is_some() => Role::Sync,
        Some(_) => Role::Async,
        None if state.deposed.iter().any(|deposed| key.same(deposed, instance)) => Role::Deposed,
        None => Role::Unassigned,
    };
    let data = |instance: &Instance| {
        let own = statuses.get(&key.peer(instance));
        let complete = match place(instance) {
            Some(0) => own.and_then(|status| status.database.as_ref()).is_some_and(|database| database.read_write),
            // The peer before it knows.
            Some(place) => statuses
                .get(&key.peer(chain[place - 1]))
                .and_then(|status| status.database.as_ref()?.synced_downstream.as_ref())
                .is_some_and(|synced| key.same(synced, instance)),
            None => false,
        };
        let copies = own.is_some_and(|status| {
            let fails = status.peer.as_ref().is_none_or(|peer| peer.retry_pending.is_some());
            let is_stopped = status.database.as_ref().is_some_and(|database| !database.running);
            place(instance) > Some(0) && is_stopped && !fails
        });
        match (complete, copies) {
            (true, _) => Data::Complete,
            (false, true) => Data::Copying,
            (false, false) => Data::Behind,
        }
    };
    // Of two instances of one peer the newer counts: the other is what is left of a job that is gone.
    let mut newest = BTreeMap::<PeerId, &Instance>::new();
    for instance in &known.instances {
        let known = newest.entry(key.peer(instance)).or_insert(instance);
        if known.index < instance.index {
            *known = instance;
        }
    }
    let mut present: Vec<&Instance> = newest.into_values().collect();
    present.sort_by_key(|instance| (place(instance).unwrap_or(usize::MAX), instance.index));
    let peer = |instance: &Instance| Peer {
        addr: instance.addr.clone(),
        release: release_of(instance),
        role: role(instance),
        data: data(instance),
    };
    // Alone, a peer is frozen for ever, and leaves nobody behind who would have to act.
    let frozen = state.freeze.as_ref().filter(|_| !state.singleton).map(|freeze| freeze.reason.clone());
    Peers { list: present.into_iter().map(peer).collect(), frozen, has_state: true }
}

#[cfg(test)]
mod tests {
    use flynn_types::sirenia::{DatabaseInfo, PeerInfo};

    use super::*;

    fn instance(name: &str, release: &str, index: u64) -> Instance {
        let meta = [("POSTGRES_ID", name), (RELEASE, release)].map(|(key, value)| (key.to_owned(), value.to_owned()));
        Instance { index, ..Instance::new("tcp", &format!("10.0.0.{index}:5432"), meta.into()) }
    }

    /// A peer that says this of its database.
    fn says(name: &str, synced: Option<&str>, change: impl FnOnce(&mut DatabaseInfo)) -> (PeerId, Status) {
        let mut database = DatabaseInfo { running: true, ..DatabaseInfo::default() };
        database.synced_downstream = synced.map(|name| instance(name, "", 0));
        change(&mut database);
        (PeerId(name.to_owned()), Status { peer: Some(PeerInfo::default()), database: Some(database) })
    }

    #[test]
    fn who_is_registered_is_seen_once_with_what_it_has() {
        let of = |name| instance(name, "old", 0);
        let state = ClusterState {
            generation: 2,
            primary: Some(of("p")),
            sync: Some(of("s")),
            asyncs: vec![of("gone"), of("a"), of("b")],
            deposed: vec![of("d")],
            ..ClusterState::default()
        };
        // The sync's job was replaced: the instance of the one before is still there.
        let names = [("d", "new"), ("b", "new"), ("p", "old"), ("s", "old"), ("s", "new"), ("a", "x"), ("u", "old")];
        let instances = names.iter().zip(1..).map(|((name, release), index)| instance(name, release, index)).collect();
        let known = ServiceSnapshot { state: Some(state), instances };
        let statuses = [
            says("p", Some("s"), |database| database.read_write = true),
            says("s", Some("gone"), |_| {}),
            says("a", Some("b"), |_| {}),
            says("b", None, |database| database.running = false),
            says("u", None, |database| database.running = false),
        ];
        let release = |instance: &Instance| match instance.meta[RELEASE].as_str() {
            "old" => Some(Release::Old),
            "new" => Some(Release::New),
            _ => None,
        };
        let key = IdKey::of_process_type("postgres").unwrap();
        let seen = peers(&key, &known, &statuses.into(), release);
        let text = |peer: &Peer| format!("{} {:?} {} {:?}", peer.addr, peer.release, peer.role, peer.data);
        let expected = [
            "10.0.0.3:5432 Some(Old) primary Complete",
            "10.0.0.5:5432 Some(New) sync Complete",
            "10.0.0.6:5432 None async Behind",
            "10.0.0.2:5432 Some(New) async Complete",
            "10.0.0.1:5432 Some(New) deposed Behind",
            "10.0.0.7:5432 Some(Old) unassigned Behind",
        ];
        assert_eq!(seen.list.iter().map(text).collect::<Vec<_>>(), expected);
    }
}
