//! The cluster itself: its leader, its voters, and messages between nodes.

use std::net::SocketAddr;
use std::time::Duration;

use flynn_types::discoverd::{LastIndex, RaftLeader};
use flynn_types::error::ApiError;
use http::Request;
use hyper::body::Incoming;

use super::body;
use super::response::{self, ApiResult};
use super::server::RequestContext;
use super::services::write;
use crate::node::{Node, Status};
use crate::peer::{Announce, Envelope, Message};
use crate::registry::{Command, Pin};
use crate::runtime;

/// How long a request waits for a membership change. Below the clients' timeout of 5 s.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a node may take to become a voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn message(context: &RequestContext, request: Request<Incoming>) -> ApiResult {
    let bytes = body::read(request.into_body(), body::MAX_MESSAGE).await?;
    let envelope: Envelope = serde_json::from_slice(&bytes).map_err(|err| {
        tracing::warn!(%err, "a message of another node cannot be read");
        ApiError::syntax()
    })?;
    response::json(&context.node.handle_message(envelope).await)
}

pub(super) fn leader(context: &RequestContext) -> ApiResult {
    let leader = context.node.leader();
    let (_, addr) = leader.ok_or_else(|| ApiError::unavailable("discoverd: no known leader"))?;
    response::json(&RaftLeader { host: addr.to_string() })
}

/// Returns the voters' addresses from the membership, sorted. A change appears once it is complete.
pub(super) fn peers(node: &Node) -> Vec<String> {
    let status = node.status.borrow();
    let members = &status.view.members;
    let addr_of = |id: &u64| members.get(id)?.addr.parse().ok();
    let mut addrs: Vec<SocketAddr> = status.view.old_voters.iter().filter_map(addr_of).collect();
    addrs.sort();
    addrs.iter().map(ToString::to_string).collect()
}

fn addr_of(node: &Node, status: &Status, id: u64) -> Option<SocketAddr> {
    if id == status.view.node {
        return Some(node.config.advertise);
    }
    let member = || status.view.members.get(&id)?.addr.parse().ok();
    node.contacts.addr(id).or_else(member)
}

/// Returns the id and host of the member at this address.
fn member_at(node: &Node, peer: &str) -> Option<(u64, String)> {
    let status = node.status.borrow();
    let mut members = status.view.members.iter();
    let here = |id: u64| addr_of(node, &status, id).is_some_and(|addr| addr.to_string() == peer);
    members.find(|(id, member)| member.addr == peer || here(**id)).map(|(id, member)| (*id, member.host.clone()))
}

pub(super) async fn add_peer(context: &RequestContext, peer: &str) -> ApiResult {
    let node = &context.node;
    if member_at(node, peer).is_none() {
        invite(node, peer).await?;
    }
    let Some((id, host)) = member_at(node, peer) else {
        return Err(ApiError::unavailable(format!("discoverd: the node at {peer} has not joined the cluster yet")));
    };
    if !node.status.borrow().view.voters.contains(&id) {
        write(context, Command::Pin { host, pin: Some(Pin::Voter) }).await?;
        wait_for_voter_status(node, id, true, MEMBERSHIP_CHANGE_TIMEOUT).await?;
    }
    response::json(&LastIndex { last_index: node.replica.applied_index() })
}

/// Introduces this node to one that does not know the cluster, and waits until it has joined.
async fn invite(node: &Node, peer: &str) -> Result<(), ApiError> {
    let addr: SocketAddr = peer
        .parse()
        .map_err(|_| ApiError::validation("", &format!("discoverd: {peer:?} is not an address of the form ip:port")))?;
    let announce = Announce {
        node: node.status.borrow().view.node,
        host: node.config.host_id.clone(),
        addr: node.config.advertise,
        member: true,
        cluster: node.replica.with(|s| s.registry.cluster().map(str::to_owned)),
    };
    let call = node.transport.call(0, addr, Message::Announce(announce), Duration::from_secs(1)).await;
    call.map_err(|err| ApiError::unavailable(format!("discoverd: {err}")))?;
    let mut status = node.status.subscribe();
    let joined = status.wait_for(|s| s.view.members.values().any(|m| m.addr == peer));
    let _ = tokio::time::timeout(MEMBERSHIP_CHANGE_TIMEOUT, joined).await;
    Ok(())
}

pub(super) async fn remove_peer(context: &RequestContext, peer: &str) -> ApiResult {
    let node = &context.node;
    if node.leader().is_none() {
        return Err(ApiError::unavailable("discoverd: no known leader"));
    }
    if let Some((id, host)) = member_at(node, peer) {
        demote_host(context, id, host).await?;
    }
    Ok(response::empty())
}

/// Demotes a host to a learner. On failure it stays a voter.
async fn demote_host(context: &RequestContext, id: u64, host: String) -> Result<(), ApiError> {
    let node = &context.node;
    let (votes, others) = {
        let status = node.status.borrow();
        (status.view.voters.contains(&id), status.view.voters.iter().any(|v| *v != id))
    };
    if votes && !others {
        return Err(ApiError::conflict("discoverd: the last peer cannot be removed"));
    }
    write(context, Command::Pin { host: host.clone(), pin: Some(Pin::Learner) }).await?;
    if let Err(err) = wait_for_voter_status(node, id, false, MEMBERSHIP_CHANGE_TIMEOUT).await {
        write(context, Command::Pin { host, pin: None }).await?;
        return Err(err);
    }
    Ok(())
}

async fn wait_for_voter_status(node: &Node, id: u64, votes: bool, limit: Duration) -> Result<(), ApiError> {
    let mut status = node.status.subscribe();
    let changed = status.wait_for(|s| s.view.voters.contains(&id) == votes && !s.view.changing);
    let in_time = tokio::time::timeout(limit, changed).await.is_ok();
    let text = if votes {
        "discoverd: the node has not caught up with the cluster's log yet"
    } else {
        "discoverd: the other peers could not agree to the change, too few of them answer"
    };
    if in_time { Ok(()) } else { Err(ApiError::unavailable(text)) }
}

pub(super) async fn promote(context: &RequestContext) -> ApiResult {
    let node = &context.node;
    let id = node.status.borrow().view.node;
    let votes = node.status.borrow().view.voters.contains(&id);
    if !votes {
        write(context, Command::Pin { host: node.config.host_id.clone(), pin: Some(Pin::Voter) }).await?;
        wait_for_voter_status(node, id, true, PROMOTION_TIMEOUT).await?;
    }
    Ok(response::empty())
}

pub(super) async fn demote(context: &RequestContext) -> ApiResult {
    let node = &context.node;
    let id = node.status.borrow().view.node;
    let voted = node.status.borrow().view.voters.contains(&id);
    demote_host(context, id, node.config.host_id.clone()).await?;
    if voted {
        node.replica.end_subscriptions();
    }
    Ok(response::empty())
}

pub(super) async fn shutdown(context: &RequestContext) -> ApiResult {
    let last_index = runtime::shut_down(&context.node).await;
    response::json(&LastIndex { last_index })
}
