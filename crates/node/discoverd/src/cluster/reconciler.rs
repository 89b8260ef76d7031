//! The leader's membership loop: applies the changes that [`reconcile`] decides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::roster::{self, Absences};
use tokio::time::Instant;

use super::membership::{self, Change, World, reconcile};
use crate::consensus::{Consensus, ConsensusView};
use crate::node::Node;
use crate::registry::Command;

/// How long the leader of a single-node cluster waits for announcements between checks.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs on every node, acts on the leader, until it is cancelled.
pub(crate) async fn reconcile_membership(node: Arc<Node>) {
    let mut since: Option<(u64, Instant)> = None;
    loop {
        tokio::time::sleep(node.config.timing.review_interval).await;
        let (is_leader, term) = {
            let status = node.status.borrow();
            (status.is_leader, status.view.term)
        };
        if !is_leader {
            since = None;
            continue;
        }
        let leading_since = match since {
            Some((before, at)) if before == term => at,
            _ => Instant::now(),
        };
        since = Some((term, leading_since));
        let Some(consensus) = node.consensus() else { continue };
        if is_settled(&node) {
            let _ = tokio::time::timeout(IDLE_POLL_INTERVAL, node.join_requests.wait_for_request()).await; // a timeout is fine too
            continue;
        }
        assign_cluster_id(&node, &consensus).await;
        let world = observe(&node, &consensus.view(), leading_since);
        let Some(change) = reconcile(&world) else { continue };
        tracing::info!(?change, "the membership changes");
        if let Err(err) = apply_change(&consensus, change).await {
            tracing::warn!(err, "the membership could not be changed");
        }
    }
}

/// Whether there is nothing to reconcile: this is the only node, its address is current, the cluster has an id, and no
/// node wants to join.
fn is_settled(node: &Node) -> bool {
    let status = node.status.borrow();
    let is_address_current = status.view.members.get(&status.view.node) == Some(&node.member());
    is_address_current
        && status.view.is_alone()
        && node.join_requests.recent().is_empty()
        && node.replica.with(|state| state.registry.cluster().is_some())
}

async fn assign_cluster_id(node: &Node, consensus: &Consensus) {
    if node.replica.with(|s| s.registry.cluster().is_some()) {
        return;
    }
    let cluster = uuid::Uuid::new_v4().to_string();
    if let Err(err) = consensus.write(Command::Found { cluster }).await {
        tracing::warn!(%err, "cannot store the cluster id");
    }
}

fn observe(node: &Node, view: &ConsensusView, leading_since: Instant) -> World {
    let silence = |id: u64| -> Duration {
        if id == view.node {
            return Duration::ZERO;
        }
        node.contacts.last_response(id).map_or(leading_since, |at| at.max(leading_since)).elapsed()
    };
    let members: BTreeMap<_, _> = view.members.iter().collect();
    World {
        me: view.node,
        voters: view.voters.clone(),
        changing: view.changing,
        members: members
            .into_iter()
            .map(|(id, member)| {
                let caught_up = *id == view.node || view.caught_up.contains(id);
                (*id, membership::Node { member: member.clone(), silence: silence(*id), caught_up })
            })
            .collect(),
        join_requests: {
            let mut join_requests = node.join_requests.recent();
            join_requests.insert(view.node, node.member());
            join_requests
        },
        pins: node.replica.with(|s| s.registry.pins().clone()),
        removed: absences(node).removed_nodes,
        replace_after: node.config.timing.replace_after,
        forget_after: node.config.timing.forget_after,
    }
}

fn absences(node: &Node) -> Absences {
    let data = node.replica.with(|state| state.registry.meta(roster::SERVICE)).and_then(|meta| meta.data);
    data.and_then(|data| serde_json::from_str(data.get()).ok()).unwrap_or_default()
}

async fn apply_change(consensus: &Consensus, change: Change) -> Result<(), String> {
    match change {
        Change::Add(id, member) => consensus.add_learner(id, member).await,
        Change::Move(id, member) => consensus.set_member(id, member).await,
        Change::Voters(voters) => consensus.set_voters(voters).await,
        Change::Remove(id) => consensus.remove(id).await,
    }
}
