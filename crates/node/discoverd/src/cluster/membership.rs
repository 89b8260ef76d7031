//! Decides which nodes are members and which of them vote. Pure: equal worlds give equal changes.
//!
//! **Invariants:** voters are only added in steps that end at an odd number; a change is only proposed while a majority
//! of the voters before and after it is alive; absence alone never makes the number of voters smaller.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use crate::consensus::Member;
use crate::registry::Pin;

/// A node that responded within this time is alive. Heartbeats are sent several times a second.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(2);
/// A host may join under a new node id once its old node has been silent for this long, or at once at the same address.
const SUPERSEDE_TIMEOUT: Duration = Duration::from_secs(5);
/// More voters only slow writes down.
const MAX_VOTERS: usize = 5;

/// The leader's view.
#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    pub(crate) me: u64,
    /// The voters; during a change, the new ones.
    pub(crate) voters: BTreeSet<u64>,
    /// A change of voters is in progress, perhaps started by a previous leader.
    pub(crate) changing: bool,
    pub(crate) members: BTreeMap<u64, Node>,
    /// Recent announcements, from members that moved and from nodes that want to join.
    pub(crate) join_requests: BTreeMap<u64, Member>,
    pub(crate) pins: BTreeMap<String, Pin>,
    /// The nodes of hosts that an operator has removed.
    pub(crate) removed: BTreeSet<u64>,
    pub(crate) replace_after: Duration,
    pub(crate) forget_after: Duration,
}

/// A member of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) member: Member,
    /// The time since its last response, at most since this leader was elected.
    pub(crate) silence: Duration,
    pub(crate) caught_up: bool,
}

/// One change; the next one is decided when it is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Add(u64, Member),
    Move(u64, Member),
    Voters(BTreeSet<u64>),
    Remove(u64),
}

pub(crate) fn reconcile(world: &World) -> Option<Change> {
    if world.changing {
        return Some(Change::Voters(world.voters.clone()));
    }
    world
        .plan_address_change()
        .or_else(|| world.plan_join())
        .or_else(|| world.plan_voters())
        .or_else(|| world.plan_removal())
}

impl World {
    fn plan_address_change(&self) -> Option<Change> {
        let request = self
            .join_requests
            .iter()
            .find(|(id, announced)| self.members.get(id).is_some_and(|n| n.member != **announced));
        request.map(|(id, announced)| Change::Move(*id, announced.clone()))
    }

    fn plan_join(&self) -> Option<Change> {
        let may_join = |announced: &Member| {
            self.same_host(&announced.host).all(|(id, old)| {
                id != self.me && (old.silence >= SUPERSEDE_TIMEOUT || (old.member.addr == announced.addr))
            })
        };
        let (id, announced) = self.join_requests.iter().find(|(id, announced)| {
            !self.members.contains_key(id) && !self.removed.contains(id) && may_join(announced)
        })?;
        Some(Change::Add(*id, announced.clone()))
    }

    fn plan_voters(&self) -> Option<Change> {
        let mut desired: BTreeSet<u64> =
            self.voters.iter().copied().filter(|id| self.pin(*id) != Some(Pin::Learner)).collect();
        let mut candidates: Vec<u64> = self.members.keys().copied().filter(|id| self.is_candidate(*id)).collect();
        candidates.retain(|id| !desired.contains(id));
        candidates.sort_by(|a, b| self.host(*a).cmp(self.host(*b)));
        candidates.reverse(); // taken from the end

        candidates.retain(|id| {
            let chosen = self.pin(*id) == Some(Pin::Voter);
            if chosen {
                desired.insert(*id);
            }
            !chosen
        });
        let lost: Vec<u64> = desired.iter().copied().filter(|id| self.is_lost(*id)).collect();
        for old in lost {
            // Prefer the same host's new node.
            let replacement = candidates.iter().position(|new| self.host(*new) == self.host(old));
            let replacement = replacement.or_else(|| candidates.len().checked_sub(1));
            let Some(replacement) = replacement else { break };
            desired.remove(&old);
            desired.insert(candidates.remove(replacement));
        }
        let possible = self.members.keys().filter(|id| desired.contains(id) || self.is_candidate(**id)).count();
        let target = if possible < 3 { 1 } else { (possible - (1 - possible % 2)).min(MAX_VOTERS) };
        let mut more = target.saturating_sub(desired.len()).min(candidates.len());
        if (desired.len() + more).is_multiple_of(2) {
            more = more.saturating_sub(1);
        }
        desired.extend(candidates.into_iter().rev().take(more));
        if desired.is_empty() || desired == self.voters || !self.has_quorum(&desired) || !self.has_quorum(&self.voters)
        {
            return None;
        }
        Some(Change::Voters(desired))
    }

    fn plan_removal(&self) -> Option<Change> {
        let is_removable = |(id, node): &(&u64, &Node)| {
            !self.voters.contains(id)
                && (self.removed.contains(id) || self.is_superseded(**id) || node.silence >= self.forget_after)
        };
        let (id, _) = self.members.iter().filter(|(id, _)| **id != self.me).find(is_removable)?;
        Some(Change::Remove(*id))
    }

    fn same_host<'a>(&'a self, host: &'a str) -> impl Iterator<Item = (u64, &'a Node)> {
        self.members.iter().filter(move |(_, node)| node.member.host == host).map(|(id, node)| (*id, node))
    }

    fn host(&self, id: u64) -> &str {
        self.members.get(&id).map_or("", |n| &n.member.host)
    }

    fn pin(&self, id: u64) -> Option<Pin> {
        if self.removed.contains(&id) { Some(Pin::Learner) } else { self.pins.get(self.host(id)).copied() }
    }

    fn is_alive(&self, id: u64) -> bool {
        id == self.me || self.members.get(&id).is_some_and(|n| n.silence < LIVENESS_TIMEOUT && !self.is_replaced(id, n))
    }

    /// Whether its host announces another node id from the same address. Its disk was then wiped, however recently it
    /// responded.
    fn is_replaced(&self, id: u64, node: &Node) -> bool {
        !self.join_requests.contains_key(&id) && self.join_requests.values().any(|announced| *announced == node.member)
    }

    fn is_candidate(&self, id: u64) -> bool {
        let node = self.members.get(&id);
        node.is_some_and(|n| n.caught_up) && self.is_alive(id) && self.pin(id) != Some(Pin::Learner)
    }

    /// Whether its host has rejoined under another node id.
    fn is_superseded(&self, id: u64) -> bool {
        !self.is_alive(id) && self.same_host(self.host(id)).any(|(other, _)| other != id && self.is_alive(other))
    }

    fn is_lost(&self, id: u64) -> bool {
        let silence = self.members.get(&id).map_or(Duration::MAX, |n| n.silence);
        !self.is_alive(id) && (silence >= self.replace_after || self.is_superseded(id))
    }

    fn has_quorum(&self, voters: &BTreeSet<u64>) -> bool {
        voters.iter().filter(|id| self.is_alive(**id)).count() * 2 > voters.len()
    }
}

/// Parses the member's address.
pub(crate) fn addr(member: &Member) -> Option<SocketAddr> {
    member.addr.parse().ok()
}

#[cfg(test)]
#[path = "membership_tests.rs"]
mod tests;
