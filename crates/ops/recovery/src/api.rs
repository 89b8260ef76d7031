//! The daemon's part of a recovery, on the host API.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::Method;
use axum::{Json, Router};
use chrono::Utc;
use flynn_discoverd::Discoverd;
use flynn_durable::AtomicFile;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Rule};
use flynn_inventory::{PeerData, Server, host_of, members, registration_of};
use flynn_membership::Membership;
use flynn_types::discoverd::Instance;
use flynn_types::error::ApiError;
use flynn_types::sirenia::{ClusterState, DatabaseInfo};
use flynn_types::time::GoTime;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

use crate::remains::database_of;

/// `GET` returns the [`Situation`], `POST` begins a recovery, and `DELETE` marks it as finished.
pub(crate) const PATH: &str = "/host/recovery";
/// In the state directory, while a recovery is unfinished.
const RECORD_FILE: &str = "recovery.json";
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The parts of the daemon that a recovery changes.
pub struct Daemon {
    pub discoverd: Discoverd,
    pub membership: Arc<Membership>,
    pub own_address: SocketAddr,
    pub state_dir: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Record {
    /// This host's Raft node before the recovery.
    old_node: u64,
    lost_nodes: BTreeMap<u64, String>,
    #[serde(default)]
    before: Option<Before>,
}

/// The facts that a recovery overwrites. A recovery that is continued needs them to name the same losses.
#[derive(Serialize, Deserialize)]
pub(crate) struct Before {
    pub(crate) at: GoTime,
    /// The state of each database server, by its name.
    pub(crate) servers: BTreeMap<String, ClusterState>,
    /// The answers of this host's peers, by their servers. A promoted peer no longer shows whether it had caught up.
    #[serde(default)]
    pub(crate) own_databases: BTreeMap<String, DatabaseInfo>,
}

impl Before {
    /// Records in a server the status that its peer on the surviving host has reported.
    pub(crate) fn apply_report(&self, server: &mut Server, survivor: &str) {
        let mut reports = BTreeMap::new();
        if let Some(replica) = server.replica_on(survivor)
            && let Some(state) = self.servers.get(&server.name)
            && let Some(info) = self.own_databases.get(&server.name)
        {
            reports.insert(survivor.to_owned(), PeerData::of(replica.role, state, Some(info)));
        }
        server.apply_reports(&reports);
    }
}

/// The cluster as this host last knew it. It comes from the host's own disk, because discovery has no leader.
#[derive(Serialize, Deserialize)]
pub(crate) struct Situation {
    /// The ids of the other hosts, by their Raft nodes.
    pub(crate) lost_nodes: BTreeMap<u64, String>,
    pub(crate) has_begun: bool,
    pub(crate) database: Option<ClusterState>,
    pub(crate) controller_database: Option<String>,
    /// `None` if the blob store keeps its files in a bucket or in its database.
    pub(crate) blobstore_database: Option<String>,
    /// A daemon of an earlier release leaves this out.
    #[serde(default)]
    pub(crate) before: Option<Before>,
}

fn endpoints() -> Endpoints<Arc<Daemon>> {
    Endpoints::default()
        .route(Method::GET, PATH, Allow::HOST_CONTROLLERS, situation)
        .route(Method::POST, PATH, Allow::HOST_CONTROLLERS, begin)
        .route(Method::DELETE, PATH, Allow::HOST_CONTROLLERS, finish)
}

pub fn rules() -> Vec<Rule> {
    endpoints().into_rules()
}

/// Returns the endpoints. The caller adds the check of the host's key.
pub fn router(daemon: Daemon, identities: Identities) -> Router {
    endpoints().into_routes(Arc::new(daemon), identities)
}

/// Takes the lost nodes out of discovery's store if a recovery has begun. Call it before discovery starts.
pub async fn prepare_discovery(state_dir: &Path, config: &flynn_discoverd::Config) -> io::Result<()> {
    match read_record(state_dir)? {
        Some(record) => flynn_discoverd::continue_alone(config, record.old_node).await,
        None => Ok(()),
    }
}

fn read_record(state_dir: &Path) -> io::Result<Option<Record>> {
    match std::fs::read(state_dir.join(RECORD_FILE)) {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(None),
        json => Ok(serde_json::from_slice(&json?)?),
    }
}

fn file_error(err: impl std::fmt::Display) -> Failure {
    ApiError::internal(format!("{RECORD_FILE}: {err}")).into()
}

impl Daemon {
    /// Returns the record of a new recovery, or the reason why there must be none.
    async fn plan(&self) -> Result<Record, ApiError> {
        let old_node = self.discoverd.node_id();
        let mut lost_nodes = self.discoverd.stored_members();
        let own_id = lost_nodes.remove(&old_node);
        lost_nodes.retain(|_, host| Some(&*host) != own_id.as_ref());
        if own_id.is_none() || lost_nodes.is_empty() {
            return Err(ApiError::conflict("this host belongs to no cluster with other hosts; see flynn-host fix"));
        }

        let others = self.discoverd.member_addresses().into_iter().filter(|address| *address != self.own_address);
        let probes = others.map(async |address| {
            tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok().map(|_| address.ip())
        });
        let responding = join_all(probes).await.into_iter().flatten().next();

        // After the probes, because a host takes a moment to notice that its leader is gone.
        if self.discoverd.members().is_some() {
            return Err(ApiError::conflict(
                "the cluster still has a majority of its hosts; flynn-host remove --force removes a dead host",
            ));
        }
        if let Some(address) = responding {
            return Err(ApiError::conflict(format!(
                "the host at {address} still responds. Only one host can be the survivor: shut the others down first"
            )));
        }

        let servers = self.server_states();
        let own_databases = self.ask_own_peers(&servers, &own_id.unwrap_or_default()).await;
        let before = Before { at: Utc::now().into(), servers, own_databases };
        Ok(Record { old_node, lost_nodes, before: Some(before) })
    }

    fn server_states(&self) -> BTreeMap<String, ClusterState> {
        let registry = self.discoverd.registry();
        let mut states = BTreeMap::new();
        for name in registry.service_names().into_iter().filter(|name| Server::named(name).is_some()) {
            let state = registry.meta(&name).and_then(|meta| ClusterState::from_meta(&meta).ok()?);
            states.extend(state.map(|state| (name, state)));
        }
        states
    }

    /// After a reboot, no peer answers, because none starts before discovery has a leader.
    async fn ask_own_peers(
        &self,
        servers: &BTreeMap<String, ClusterState>,
        own_id: &str,
    ) -> BTreeMap<String, DatabaseInfo> {
        let mut questions = Vec::new();
        for (name, state) in servers {
            let Some(peer) = self.own_peer(name, state, own_id) else { continue };
            questions.push(async move { Some((name.clone(), database_of(&peer).await?)) });
        }
        join_all(questions).await.into_iter().flatten().collect()
    }

    fn own_peer(&self, name: &str, state: &ClusterState, own_id: &str) -> Option<Instance> {
        let (_, member) = members(state).into_iter().find(|(_, member)| host_of(member) == own_id)?;
        let registered: Vec<_> =
            self.discoverd.registry().instances(name).iter().map(|it| Instance::clone(it)).collect();
        registration_of(&Server::named(name)?.engine.id_key(), member, &registered).cloned()
    }

    fn database_of(&self, service: &str) -> Option<String> {
        let meta: serde_json::Value = self.discoverd.registry().meta(service)?.parse().ok()??;
        Some(meta["database"].as_str()?.to_owned())
    }
}

async fn situation(State(daemon): State<Arc<Daemon>>) -> Result<Json<Situation>, Failure> {
    let (record, has_begun) = match read_record(&daemon.state_dir).map_err(file_error)? {
        Some(record) => (record, true),
        None => (daemon.plan().await?, false),
    };
    Ok(Json(Situation {
        lost_nodes: record.lost_nodes,
        has_begun,
        database: daemon.discoverd.registry().meta("postgres").and_then(|meta| meta.parse().ok()?),
        controller_database: daemon.database_of("controller"),
        blobstore_database: daemon.database_of("blobstore"),
        before: record.before,
    }))
}

async fn begin(State(daemon): State<Arc<Daemon>>) -> Result<(), Failure> {
    if read_record(&daemon.state_dir).map_err(file_error)?.is_some() {
        return Ok(());
    }

    let record = serde_json::to_vec(&daemon.plan().await?).map_err(file_error)?;
    daemon.membership.leave_others_behind().await?;
    AtomicFile::new(&daemon.state_dir.join(RECORD_FILE)).write(record).map_err(file_error)?;

    // The daemon restarts its components when discovery stops, and then finds the record.
    tokio::spawn(async move { daemon.discoverd.shutdown().await });
    Ok(())
}

async fn finish(State(daemon): State<Arc<Daemon>>) -> Result<(), Failure> {
    let path = daemon.state_dir.join(RECORD_FILE);
    match std::fs::remove_file(&path) {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| flynn_durable::sync_parent(&path)).map_err(file_error),
    }
}
