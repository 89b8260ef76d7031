//! Judges the remains of a database server that takes no writes, before an operator gives any of its peers up.

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, DatabaseInfo, IdKey, Role};

use crate::server::{Hosts, host_of, members};

/// The data of a member that runs. A peer becomes a member before it has made its first copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerData {
    /// Its database does not run, or is empty. It may be making its first copy, or recovering.
    Unconfirmed,
    /// It has a database, which may lack acknowledged writes.
    Outdated,
    /// It is the primary, or a sync that has reached the start of the generation.
    Current,
}

impl PeerData {
    /// `info` is `None` if the peer does not answer.
    pub fn of(role: Role, state: &ClusterState, info: Option<&DatabaseInfo>) -> Self {
        // A former primary keeps its database stopped.
        if role == Role::Deposed {
            return Self::Outdated;
        }

        let position = info.filter(|info| info.running && info.user_exists).and_then(|info| parse_position(&info.xlog));
        // An empty Valkey runs too, at position 0.
        let Some(position) = position.filter(|position| *position != (0, 0)) else { return Self::Unconfirmed };

        let start = if state.init_wal.is_empty() { Some((0, 0)) } else { parse_position(&state.init_wal) };
        let has_caught_up = role == Role::Sync && start.is_some_and(|start| position >= start);
        if role == Role::Primary || has_caught_up { Self::Current } else { Self::Outdated }
    }
}

/// Reads the generation and the offset of `[GENERATION@]NUMBER`, or of PostgreSQL's `[GENERATION@]X/Y`.
fn parse_position(text: &str) -> Option<(u64, u64)> {
    let (generation, offset) = text.split_once('@').unwrap_or(("0", text));
    let offset = match offset.split_once('/') {
        Some((high, low)) => u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?,
        None => offset.parse().ok()?,
    };
    Some((generation.parse().ok()?, offset))
}

/// Returns the present registration of a member. A peer that has just restarted is registered twice, and the newer one lives.
pub fn registration_of<'a>(key: &IdKey, member: &Instance, registered: &'a [Instance]) -> Option<&'a Instance> {
    registered.iter().filter(|peer| key.same(peer, member)).max_by_key(|peer| peer.index)
}

/// Returns the `responding` hosts that may still have a member's data, in the order of replication. A member's job may only be
/// restarting there.
pub fn hosts_with_remains<'a>(
    key: &IdKey,
    state: &'a ClusterState,
    registered: &'a [Instance],
    responding: &Hosts<'_>,
) -> Vec<&'a str> {
    // Peers without a state are starting for the first time, or only the state is lost.
    if state.primary.is_none() {
        return registered.iter().map(host_of).collect();
    }

    let mut hosts = Vec::new();
    for (role, member) in members(state) {
        let host = host_of(member);
        // The state keeps a deposed peer that has moved away. Another peer on the member's host has an empty volume.
        let has_left = registration_of(key, member, registered).is_none()
            && (role == Role::Deposed || registered.iter().any(|peer| host_of(peer) == host));
        if responding.contains(host) && !has_left {
            hosts.push(host);
        }
    }
    hosts
}
