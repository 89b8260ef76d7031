//! Announces this node to its peers in order to join a cluster, create one, or report a new address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::bootstrap::{PeerState, Step, step};
use super::membership::addr;
use crate::consensus::{Consensus, Member};
use crate::node::Node;
use crate::peer::{Announce, Hello, Message, Reply};

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a member with a leader checks whether it must announce itself again.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader remembers an announcement.
const JOIN_REQUEST_TTL: Duration = Duration::from_secs(5);
/// More than any cluster has nodes.
const MAX_JOIN_REQUESTS: usize = 1024;

/// Recent announcements by node id.
#[derive(Debug, Default)]
pub(crate) struct JoinRequests {
    requests: Mutex<BTreeMap<u64, (Member, Instant)>>,
    arrival: Notify,
}

impl JoinRequests {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (Member, Instant)>> {
        self.requests.lock()
    }

    fn record(&self, node: u64, member: Member) {
        let mut requests = self.lock();
        // If several nodes announce one address, only the latest still has it.
        requests
            .retain(|id, (other, at)| at.elapsed() < JOIN_REQUEST_TTL && (*id == node || other.addr != member.addr));
        if requests.len() < MAX_JOIN_REQUESTS {
            requests.insert(node, (member, Instant::now()));
        }
        self.arrival.notify_one();
    }

    /// Waits for an announcement. Returns at once if one arrived since the last wait.
    pub(crate) async fn wait_for_request(&self) {
        self.arrival.notified().await;
    }

    pub(crate) fn recent(&self) -> BTreeMap<u64, Member> {
        let requests = self.lock();
        let recent = requests.iter().filter(|(_, (_, at))| at.elapsed() < JOIN_REQUEST_TTL);
        recent.map(|(id, (member, _))| (*id, member.clone())).collect()
    }
}

/// Records a peer's announcement and returns this node's state.
pub(crate) fn handle_announce(node: &Node, announce: &Announce) -> Hello {
    let cluster = node.replica.with(|s| s.registry.cluster().map(str::to_owned));
    let is_foreign = matches!((&cluster, &announce.cluster), (Some(ours), Some(theirs)) if ours != theirs);
    if is_foreign {
        tracing::warn!(addr = %announce.addr, host = announce.host, "rejected a node of another cluster");
    } else if announce.node != 0 {
        node.contacts.set_addr(announce.node, announce.addr);
        node.contacts.add_seed_addrs([announce.addr]);
        let member = Member { addr: announce.addr.to_string(), host: announce.host.clone() };
        node.join_requests.record(announce.node, member);
    }
    let status = node.status.borrow();
    let member = status.view.member;
    let addrs = if member {
        status.view.members.values().filter_map(addr).collect()
    } else {
        node.config.peers.iter().copied().chain([node.config.advertise]).collect()
    };
    Hello {
        node: status.view.node,
        host: node.config.host_id.clone(),
        addr: node.config.advertise,
        member,
        cluster,
        leader: status.leader,
        addrs,
    }
}

/// Announces this node whenever it has no leader or the membership lacks its address. Runs until it is cancelled.
pub(crate) async fn join(node: Arc<Node>) {
    node.contacts.add_seed_addrs(node.config.peers.iter().copied());
    let mut saved_addrs = BTreeSet::new();
    loop {
        let Some(consensus) = node.consensus() else {
            tokio::time::sleep(node.config.timing.announce_interval).await;
            continue;
        };
        if saved_addrs.is_empty() {
            saved_addrs = consensus.saved_peers();
            node.contacts.add_seed_addrs(saved_addrs.iter().copied());
        }
        let settled = {
            let status = node.status.borrow();
            let own_entry = status.view.members.get(&status.view.node);
            status.leader.is_some() && own_entry.is_some_and(|m| addr(m) == Some(node.config.advertise))
        };
        save_peer_addrs(&node, &consensus, &mut saved_addrs).await;
        if settled {
            let mut status = node.status.subscribe();
            let _ = tokio::time::timeout(IDLE_POLL_INTERVAL, status.wait_for(|s| s.leader.is_none())).await;
            continue;
        }
        let responses = announce_to_all(&node).await;
        if !consensus.view().member {
            try_bootstrap(&node, &consensus, &responses).await;
        }
        let pause = node.config.timing.announce_interval;
        tokio::time::sleep(pause.mul_f64(0.75 + rand::random::<f64>() / 2.0)).await;
    }
}

async fn try_bootstrap(node: &Node, consensus: &Consensus, responses: &BTreeMap<SocketAddr, PeerState>) {
    let listed = node.config.peers.iter().copied().collect();
    match step(node.config.advertise, &listed, responses) {
        Step::CreateCluster => {
            if let Some(admission) = &node.config.admission
                && let Err(err) = admission.prepare_cluster().await
            {
                return tracing::debug!(err, "not creating a cluster");
            }
            tracing::info!(host_id = node.config.host_id, addr = %node.config.advertise, "creating a new cluster");
            let addr = node.config.advertise.to_string();
            let member = Member { addr, host: node.config.host_id.clone() };
            if let Err(err) = consensus.initialize(member).await {
                tracing::error!(err, "cannot create a cluster");
            }
        }
        Step::Join => tracing::debug!("waiting to be added to the cluster"),
        Step::Wait(reason) => tracing::debug!(reason, "waiting for a cluster"),
    }
}

/// Saves the other members' addresses for the next start.
async fn save_peer_addrs(node: &Node, consensus: &Consensus, saved_addrs: &mut BTreeSet<SocketAddr>) {
    let mut peers: BTreeSet<SocketAddr> = {
        let status = node.status.borrow();
        let members = status.view.members.iter();
        members.filter_map(|(id, member)| node.contacts.addr(*id).or_else(|| addr(member))).collect()
    };
    peers.remove(&node.config.advertise);
    if peers.is_empty() || peers == *saved_addrs {
        return;
    }
    match consensus.save_peers(&peers).await {
        Ok(()) => *saved_addrs = peers,
        Err(err) => tracing::warn!(%err, "the other nodes' addresses could not be saved"),
    }
}

/// Announces this node to all known addresses concurrently.
async fn announce_to_all(node: &Arc<Node>) -> BTreeMap<SocketAddr, PeerState> {
    let mut targets = node.contacts.announce_targets();
    targets.extend(node.status.borrow().view.members.values().filter_map(addr));
    targets.remove(&node.config.advertise);
    let mut requests = JoinSet::new();
    for target in targets.clone() {
        let node = node.clone();
        requests.spawn(async move { (target, announce_to(&node, target).await) });
    }
    let mut responses = BTreeMap::new();
    while let Some(done) = requests.join_next().await {
        let Ok((target, Some(hello))) = done else { continue };
        // The leader may be at an address that we did not know.
        if let Some((_, leader)) = hello.leader.filter(|(_, l)| !targets.contains(l) && *l != node.config.advertise) {
            targets.insert(leader);
            let node = node.clone();
            requests.spawn(async move { (leader, announce_to(&node, leader).await) });
        }
        let is_self = hello.node == node.status.borrow().view.node;
        responses.insert(target, PeerState { addr: hello.addr, member: hello.member, listed: hello.addrs, is_self });
    }
    responses
}

async fn announce_to(node: &Node, target: SocketAddr) -> Option<Hello> {
    let (id, member) = {
        let status = node.status.borrow();
        (status.view.node, status.view.member)
    };
    let cluster = node.replica.with(|s| s.registry.cluster().map(str::to_owned));
    let announce =
        Announce { node: id, host: node.config.host_id.clone(), addr: node.config.advertise, member, cluster };
    let reply = node.transport.call(0, target, Message::Announce(announce.clone()), CALL_TIMEOUT).await;
    let Ok(Reply::Hello(hello)) = reply else { return None };
    if matches!((&announce.cluster, &hello.cluster), (Some(ours), Some(theirs)) if ours != theirs) {
        tracing::warn!(addr = %target, host = hello.host, "a peer's address belongs to a node of another cluster");
        return None;
    }
    if hello.node != id {
        node.contacts.set_addr(hello.node, hello.addr);
        node.contacts.add_seed_addrs(hello.addrs.iter().copied().filter(|a| *a != node.config.advertise));
        if let Some((leader, at)) = hello.leader {
            node.contacts.set_leader_hint(leader, at, hello.addr);
        }
    }
    Some(hello)
}
