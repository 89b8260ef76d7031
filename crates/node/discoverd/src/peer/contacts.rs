//! Peer addresses and times of last contact. Held only in memory; the next messages rebuild them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Shared by everything that talks to other nodes.
///
/// A node announces a new address to all peers that it knows. That address overrides the one in the membership, which
/// only a leader can update.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    addrs: BTreeMap<u64, SocketAddr>,
    /// When the last message that a node responded to was *sent*. A local pause can only make it look older.
    last_responses: BTreeMap<u64, Instant>,
    /// When the leader last appended here.
    last_leader_contact: Option<(u64, Instant)>,
    leader_hint: Option<LeaderHint>,
    /// Addresses to announce this node to.
    seed_addrs: BTreeSet<SocketAddr>,
}

/// The leader as another node reported it. Used while this node follows no leader.
#[derive(Clone, Copy, Debug)]
struct LeaderHint {
    leader: u64,
    addr: SocketAddr,
    /// The reporting node.
    from: SocketAddr,
    at: Instant,
}

/// More addresses than any cluster has are not remembered.
const MAX_SEED_ADDRS: usize = 1024;

impl Contacts {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Records a node's address, and removes other nodes from that address.
    pub(crate) fn set_addr(&self, node: u64, addr: SocketAddr) {
        if node == 0 {
            return;
        }
        let mut inner = self.lock();
        inner.addrs.retain(|other, at| *other == node || *at != addr);
        inner.addrs.insert(node, addr);
    }

    /// Records that the node is no longer at this address.
    pub(crate) fn remove_addr(&self, node: u64, addr: SocketAddr) {
        let mut inner = self.lock();
        if inner.addrs.get(&node) == Some(&addr) {
            inner.addrs.remove(&node);
        }
    }

    pub(crate) fn addr(&self, node: u64) -> Option<SocketAddr> {
        self.lock().addrs.get(&node).copied()
    }

    pub(crate) fn record_response(&self, node: u64, sent: Instant) {
        let mut inner = self.lock();
        let last = inner.last_responses.entry(node).or_insert(sent);
        *last = sent.max(*last);
    }

    pub(crate) fn last_response(&self, node: u64) -> Option<Instant> {
        self.lock().last_responses.get(&node).copied()
    }

    pub(crate) fn record_leader_contact(&self, leader: u64) {
        self.lock().last_leader_contact = Some((leader, Instant::now()));
    }

    /// Returns how long ago the leader last appended here.
    pub(crate) fn since_leader_contact(&self, leader: u64) -> Option<Duration> {
        self.lock().last_leader_contact.filter(|(node, _)| *node == leader).map(|(_, at)| at.elapsed())
    }

    pub(crate) fn set_leader_hint(&self, leader: u64, addr: SocketAddr, from: SocketAddr) {
        self.lock().leader_hint = Some(LeaderHint { leader, addr, from, at: Instant::now() });
    }

    /// Returns the leader that another node reported less than `within` ago.
    pub(crate) fn leader_hint(&self, within: Duration) -> Option<(u64, SocketAddr)> {
        let leader_hint = self.lock().leader_hint.filter(|hint| hint.at.elapsed() < within)?;
        Some((leader_hint.leader, leader_hint.addr))
    }

    /// Returns another node that reported this leader less than `within` ago, and so can reach it.
    pub(crate) fn relay_addr(&self, leader: u64, within: Duration) -> Option<SocketAddr> {
        let leader_hint = self.lock().leader_hint.filter(|hint| hint.leader == leader && hint.at.elapsed() < within)?;
        (leader_hint.from != leader_hint.addr).then_some(leader_hint.from)
    }

    pub(crate) fn add_seed_addrs(&self, addrs: impl IntoIterator<Item = SocketAddr>) {
        let mut inner = self.lock();
        for addr in addrs {
            if inner.seed_addrs.len() < MAX_SEED_ADDRS {
                inner.seed_addrs.insert(addr);
            }
        }
    }

    pub(crate) fn remove_seed_addr(&self, addr: SocketAddr) {
        self.lock().seed_addrs.remove(&addr);
    }

    /// Returns all addresses to announce this node to.
    pub(crate) fn announce_targets(&self) -> BTreeSet<SocketAddr> {
        let inner = self.lock();
        inner.seed_addrs.iter().chain(inner.addrs.values()).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_reported_the_leader_can_relay() {
        let addr = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let (contacts, within) = (Contacts::default(), Duration::from_secs(3));
        assert_eq!(contacts.relay_addr(1, within), None);
        contacts.set_leader_hint(1, addr(1), addr(2));
        assert_eq!(contacts.relay_addr(1, within), Some(addr(2)));
        assert_eq!(contacts.relay_addr(3, within), None, "it was another leader");
        assert_eq!(contacts.relay_addr(1, Duration::ZERO), None, "that was long ago");
        contacts.set_leader_hint(1, addr(1), addr(1));
        assert_eq!(contacts.relay_addr(1, within), None, "the leader itself said so");
    }
}
