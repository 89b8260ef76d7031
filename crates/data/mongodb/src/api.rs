//! The peer's HTTP API. It describes the replica set as the chain of peers that deployments and drains expect.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use flynn_identity::{Allow, Endpoints, Right};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{DatabaseInfo, PeerInfo, Role, Status};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::plan::{ID_KEY, VOTERS, World};
use crate::replica_set::{Member, MemberState, ReplicaSet};

const PEER_MISSING: &str = "2 of 3 peers, so the next failure stops writes: start the missing host, or add one";

pub(crate) struct Api {
    pub(crate) world: watch::Receiver<World>,
    pub(crate) version: String,
    pub(crate) stop_requested: CancellationToken,
    pub(crate) stopped: CancellationToken,
}

pub(crate) fn endpoints() -> Endpoints<Arc<Api>> {
    Endpoints::default()
        .route(Method::GET, "/.well-known/status", Allow::Anyone, health)
        .route(Method::GET, "/status", Allow::Anyone, status)
        .route(Method::POST, "/stop", Allow::HostsAnd(Right::StopDatabasePeers), stop)
}

async fn status(State(api): State<Arc<Api>>) -> Json<Status> {
    Json(status_of(&api.world.borrow()))
}

async fn health(State(api): State<Arc<Api>>) -> (StatusCode, Json<Value>) {
    let world = api.world.borrow().clone();
    if let Err(reason) = flynn_sirenia::health(&status_of(&world), &ID_KEY) {
        let data = json!({"status": "unhealthy", "version": api.version, "detail": reason.to_string()});
        return (StatusCode::INTERNAL_SERVER_ERROR, Json(json!({ "data": data })));
    }

    let mut data = json!({"status": "healthy", "version": api.version});
    if world.set.is_some_and(|set| running_voters(&set) == VOTERS - 1) {
        data["detail"] = PEER_MISSING.into();
    }
    (StatusCode::OK, Json(json!({ "data": data })))
}

async fn stop(State(api): State<Arc<Api>>) {
    api.stop_requested.cancel();
    api.stopped.cancelled().await;
}

fn status_of(world: &World) -> Status {
    let state = world.view.cluster.clone().unwrap_or_default();
    let mut chain = Vec::new();
    chain.extend(state.primary.iter().map(|peer| (Role::Primary, peer)));
    chain.extend(state.sync.iter().map(|peer| (Role::Sync, peer)));
    chain.extend(state.asyncs.iter().map(|peer| (Role::Async, peer)));

    let mut rest = chain.into_iter().skip_while(|(_, peer)| ID_KEY.peer(peer) != world.id);
    let role = rest.next().map_or(Role::Unassigned, |(role, _)| role);
    let downstream = rest.next().map(|(_, peer)| peer);

    let database = world.set.as_ref().map(|set| DatabaseInfo {
        config: None,
        // A deployment takes a standby that does not run for one that copies all data, and waits longer for it.
        running: is_running(&set.me),
        synced_downstream: downstream.filter(|peer| is_synced(set, peer)).cloned(),
        xlog: format!("{}@{}", set.me.applied_term, set.me.applied_at),
        user_exists: true,
        // The first member of a new set could acknowledge writes alone, so it gets no tenants before a second one votes.
        read_write: set.me.is_primary() && role == Role::Primary && (state.singleton || running_voters(set) > 1),
    });

    let mut peers = world.view.peers.clone();
    peers.sort_by_key(|peer| peer.index);
    let peer = PeerInfo {
        id: world.id.clone(),
        role,
        retry_pending: None,
        state: world.view.cluster.clone(),
        peers,
        waiting_for: waiting_for(world).map(str::to_owned),
    };
    Status { peer: Some(peer), database: Some(database.unwrap_or_default()) }
}

fn is_running(member: &Member) -> bool {
    member.is_primary() || member.is_secondary()
}

fn running_voters(set: &ReplicaSet) -> usize {
    set.voters().filter(|member| is_running(member)).count()
}

/// Callers conclude from this that another peer may leave, so a member that still waits for its vote does not count.
fn is_synced(set: &ReplicaSet, peer: &Instance) -> bool {
    let Some(member) = set.other(&ID_KEY.peer(peer)) else { return false };
    set.has_caught_up(member) && (member.votes || running_voters(set) >= VOTERS)
}

fn waiting_for(world: &World) -> Option<&'static str> {
    if world.view.cluster.as_ref().map_or(0, |state| state.generation) < world.volume_generation {
        return Some("an operator: the cluster state is missing, or older than this volume");
    }
    match &world.set {
        None => Some("its server to run as a member of the replica set"),
        Some(set) if set.me.state == MemberState::Recovering => Some("the data of the other members"),
        Some(set) if !set.voters().any(Member::is_primary) => Some("a majority of the members to elect a primary"),
        Some(_) => None,
    }
}
