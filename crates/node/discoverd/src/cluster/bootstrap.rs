//! Decides whether a node with an empty store creates a cluster. Pure.
//!
//! **Invariant:** one peer list creates one cluster. A node creates it only if no responding peer belongs to a cluster,
//! *and* a majority of the list (itself included) responds and is empty, *and* it has the lowest address of the whole
//! list, including unreachable peers. Two nodes cannot both be the lowest. If the lowest node's disk is wiped, it meets
//! members or finds no majority of empty nodes. The cost is that the very first start waits for the node with the
//! lowest address. A list that holds only the node itself gives a cluster of one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A peer's response to an announcement.
#[derive(Clone, Debug)]
pub(crate) struct PeerState {
    /// The address that the peer advertises.
    pub(crate) addr: SocketAddr,
    pub(crate) member: bool,
    /// Its configured peer list, if it is not a member.
    pub(crate) listed: BTreeSet<SocketAddr>,
    /// It is this node, under another address.
    pub(crate) is_self: bool,
}

/// The next action of an empty node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    CreateCluster,
    /// A cluster exists. Its leader adds nodes that announce themselves.
    Join,
    Wait(&'static str),
}

pub(crate) fn step(me: SocketAddr, listed: &BTreeSet<SocketAddr>, responses: &BTreeMap<SocketAddr, PeerState>) -> Step {
    if responses.values().any(|a| a.member && !a.is_self) {
        return Step::Join;
    }
    // Identify each node by the address that it advertises.
    let canonical = |addr: &SocketAddr| match responses.get(addr) {
        Some(response) if response.is_self => me,
        Some(response) => response.addr,
        None => *addr,
    };
    let others = responses.values().filter(|a| !a.is_self);
    let mut all: BTreeSet<SocketAddr> = listed.iter().map(canonical).collect();
    all.insert(me);
    for response in others.clone() {
        all.extend(response.listed.iter().map(canonical));
    }
    let empty: BTreeSet<SocketAddr> = others.map(|a| a.addr).filter(|a| all.contains(a)).chain([me]).collect();
    if all.first() != Some(&me) {
        return Step::Wait("the peer with the lowest address creates the cluster");
    }
    if empty.len() * 2 <= all.len() { Step::Wait("no majority of the peers responds") } else { Step::CreateCluster }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(n: u8) -> SocketAddr {
        ([10, 0, 0, n], 1111).into()
    }

    fn set(list: &[u8]) -> BTreeSet<SocketAddr> {
        list.iter().copied().map(addr).collect()
    }

    #[test]
    fn one_list_makes_one_cluster() {
        let empty =
            |n, listed: &[u8]| (n, PeerState { addr: addr(n), member: false, listed: set(listed), is_self: false });
        let member = |n| (n, PeerState { addr: addr(n), member: true, listed: BTreeSet::new(), is_self: false });
        let alias = |n| (n, PeerState { addr: addr(1), member: false, listed: set(&[]), is_self: true });
        let all = &[1, 2, 3];
        let lowest = Step::Wait("the peer with the lowest address creates the cluster");
        let majority = Step::Wait("no majority of the peers responds");
        for (name, me, listed, responses, expected) in [
            ("alone, no list", 1, vec![], vec![], Step::CreateCluster),
            ("alone, own address listed", 1, vec![1], vec![], Step::CreateCluster),
            ("alone, listed under another address", 1, vec![1, 9], vec![alias(9)], Step::CreateCluster),
            ("the lowest, all empty", 1, vec![1, 2, 3], vec![empty(2, all), empty(3, all)], Step::CreateCluster),
            ("the lowest, list without itself", 1, vec![2, 3], vec![empty(2, all), empty(3, all)], Step::CreateCluster),
            ("the lowest, one of three silent", 1, vec![1, 2, 3], vec![empty(2, all)], Step::CreateCluster),
            ("the lowest, half of two silent", 1, vec![1, 2], vec![], majority),
            ("not the lowest", 2, vec![1, 2, 3], vec![empty(1, all), empty(3, all)], lowest),
            (
                "not the lowest, the lowest silent",
                2,
                vec![1, 2, 3],
                vec![empty(3, all)],
                Step::Wait("the peer with the lowest address creates the cluster"),
            ),
            ("wiped, meets a member", 1, vec![1, 2, 3], vec![empty(2, all), member(3)], Step::Join),
            (
                "wiped, the members are unreachable",
                1,
                vec![1, 2, 3],
                vec![],
                Step::Wait("no majority of the peers responds"),
            ),
            (
                "a peer knows a lower one",
                2,
                vec![2, 3],
                vec![empty(3, all)],
                Step::Wait("the peer with the lowest address creates the cluster"),
            ),
        ] {
            let responses = responses.into_iter().map(|(n, a)| (addr(n), a)).collect();
            assert_eq!(step(addr(me), &set(&listed), &responses), expected, "{name}");
        }
    }
}
