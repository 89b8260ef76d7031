//! Computes the next cluster state from the previous one and the registered peers. Pure.

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Freeze, IdKey, PeerId};
use flynn_types::time::GoTime;

const SINGLETON_FREEZE: &str = "cluster started in singleton mode";

/// The registered peers: one instance for each, oldest first.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Peers<'a> {
    key: &'a IdKey,
    list: Vec<&'a Instance>,
}

impl<'a> Peers<'a> {
    /// Keeps the newer of a peer's two instances: the older one belongs to a job that has exited.
    pub(crate) fn new(key: &'a IdKey, instances: &'a [Instance]) -> Self {
        let mut list: Vec<&Instance> = Vec::new();
        for instance in instances {
            match list.iter_mut().find(|existing| key.same(existing, instance)) {
                Some(existing) if existing.index < instance.index => *existing = instance,
                Some(_) => {}
                None => list.push(instance),
            }
        }
        list.sort_by_key(|instance| instance.index);
        Self { key, list }
    }

    pub(crate) fn find(&self, id: &PeerId) -> Option<&'a Instance> {
        self.list.iter().find(|instance| self.key.peer(instance) == *id).copied()
    }

    pub(crate) fn has(&self, instance: &Instance) -> bool {
        self.live(instance).is_some()
    }

    /// Returns the current registration of a cluster member.
    pub(crate) fn live(&self, instance: &Instance) -> Option<&'a Instance> {
        self.find(&self.key.peer(instance))
    }

    /// Returns the member's current registration, or the old entry if it has none.
    pub(crate) fn refreshed(&self, entry: &Instance) -> Instance {
        self.live(entry).unwrap_or(entry).clone()
    }

    pub(crate) fn first(&self) -> Option<&'a Instance> {
        self.list.first().copied()
    }

    fn registered(&self, entries: &[Instance]) -> Vec<Instance> {
        entries.iter().filter_map(|entry| self.live(entry)).cloned().collect()
    }

    fn unassigned(&self, listed: &ClusterState) -> Vec<Instance> {
        let existing: Vec<PeerId> = listed.members().map(|member| self.key.peer(member)).collect();
        self.list.iter().filter(|peer| !existing.contains(&self.key.peer(peer))).map(|peer| (*peer).clone()).collect()
    }
}

/// Returns the initial state of an empty cluster. The oldest peer is primary; without `singleton` it needs a second
/// peer.
pub(crate) fn initial_state(peers: &Peers<'_>, singleton: bool, zero: String, at: GoTime) -> Option<ClusterState> {
    let mut list = peers.list.iter().map(|peer| (*peer).clone());
    let primary = list.next()?;
    let start = ClusterState { generation: 1, init_wal: zero, primary: Some(primary), ..ClusterState::default() };
    if singleton {
        let freeze = Some(Freeze { frozen_at: at, reason: SINGLETON_FREEZE.to_owned() });
        return Some(ClusterState { singleton, freeze, ..start });
    }
    Some(ClusterState { sync: Some(list.next()?), asyncs: list.collect(), ..start })
}

/// Returns the next generation with `me` as primary and the first other registered peer as sync, preferring an async.
/// Returns `None` without such a peer, because commits could not be replicated.
///
/// An unassigned peer qualifies too: it acknowledges nothing until it has caught up, and the primary that would have
/// made it an async may never return.
pub(crate) fn takeover(before: &ClusterState, me: &Instance, peers: &Peers<'_>) -> Option<ClusterState> {
    let ClusterState { asyncs, mut deposed, .. } = with_registered_asyncs(before, peers);
    let mut asyncs = asyncs.into_iter();
    let sync = asyncs.next()?;
    let replaced = before.primary.as_ref().filter(|primary| !peers.key.same(primary, me));
    deposed.extend(replaced.cloned());
    let asyncs = asyncs.collect();
    Some(ClusterState { deposed, ..next_generation(before, me, sync, asyncs) })
}

/// Returns the generation in which `survivor` is a singleton, whatever its role was. Only an operator may decide this: commits
/// that the survivor lacks are given up. The peer accepts others again like any singleton that is scaled out.
pub fn continue_alone(before: &ClusterState, survivor: Instance, at: GoTime) -> ClusterState {
    ClusterState {
        // The lost peers may have declared one more generation than the survivor's host has heard of.
        generation: before.generation + 2,
        singleton: true,
        freeze: Some(Freeze { frozen_at: at, reason: SINGLETON_FREEZE.to_owned() }),
        primary: Some(survivor),
        tunables: before.tunables.clone(),
        other: before.other.clone(),
        ..ClusterState::default()
    }
}

/// Whether a freeze is only that of a singleton which now has the peers of a whole cluster. A single other peer is the
/// check of a deployment, and leaves again.
pub(crate) fn is_scaled_out(cluster: &ClusterState, peers: &Peers<'_>) -> bool {
    let is_own_freeze = cluster.freeze.as_ref().is_some_and(|freeze| freeze.reason == SINGLETON_FREEZE);
    cluster.singleton && is_own_freeze && peers.unassigned(cluster).len() >= 2
}

/// Returns the generation in which a singleton primary gets the first other peer as its sync.
pub(crate) fn normal_mode(before: &ClusterState, me: &Instance, peers: &Peers<'_>) -> Option<ClusterState> {
    let mut others = peers.unassigned(before).into_iter();
    let sync = others.next()?;
    Some(ClusterState { singleton: false, ..next_generation(before, me, sync, others.collect()) })
}

fn next_generation(before: &ClusterState, me: &Instance, sync: Instance, asyncs: Vec<Instance>) -> ClusterState {
    ClusterState {
        generation: before.generation + 1,
        freeze: None,
        primary: Some(me.clone()),
        sync: Some(sync),
        asyncs,
        ..before.clone()
    }
}

/// Updates the addresses of primary, sync and asyncs. Unregistered asyncs stay: removing them is a separate decision.
pub(crate) fn refreshed(before: &ClusterState, peers: &Peers<'_>) -> ClusterState {
    let entry = |entry: &Option<Instance>| entry.as_ref().map(|entry| peers.refreshed(entry));
    ClusterState {
        primary: entry(&before.primary),
        sync: entry(&before.sync),
        asyncs: before.asyncs.iter().map(|entry| peers.refreshed(entry)).collect(),
        ..before.clone()
    }
}

/// Removes unregistered asyncs, then appends unassigned peers and deposed peers that have returned. Data that only a
/// deposed peer holds was never acknowledged, and the peer discards it only for a complete copy that is further ahead.
pub(crate) fn with_registered_asyncs(before: &ClusterState, peers: &Peers<'_>) -> ClusterState {
    let mut asyncs = peers.registered(&before.asyncs);
    asyncs.extend(peers.unassigned(before));
    asyncs.extend(peers.registered(&before.deposed));
    let deposed = before.deposed.iter().filter(|entry| !peers.has(entry)).cloned().collect();
    ClusterState { asyncs, deposed, ..before.clone() }
}
