//! Chooses a peer's next step from its service in discoverd and from its server's view of the set. Pure.
//!
//! An elected primary writes its term into the cluster state's `init_wal`. A state without a term is a request to the peer that
//! it names as primary: the first generation asks for a new set, and a later one is an operator's choice of a survivor.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use flynn_sirenia::View;
use flynn_types::discoverd::Instance;
use flynn_types::engine::Engine;
use flynn_types::sirenia::{ClusterState, IdKey, PeerId};

use crate::replica_set::{Change, Member, MemberState, ReplicaSet};

/// The instance metadata key that holds the peer's id.
pub(crate) static ID_KEY: LazyLock<IdKey> = LazyLock::new(|| Engine::MONGODB.id_key());
/// Further members have no vote until they replace a voter.
pub(crate) const VOTERS: usize = 3;
/// The field of the cluster state with the last generation that began with a single survivor.
const RECOVERY_FIELD: &str = "recovery_generation";

/// All that a peer knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    pub(crate) id: PeerId,
    /// Whether the peer was started to run alone.
    pub(crate) singleton: bool,
    /// The newest generation in which the volume belonged to a member, or 0.
    pub(crate) volume_generation: u64,
    pub(crate) view: View,
    /// This is `None` while the server is not a member, or does not respond.
    pub(crate) set: Option<ReplicaSet>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    /// Writes the state, and makes its primary the leader of the service.
    Publish(Box<ClusterState>),
    SaveGeneration(u64),
    Initiate,
    Reconfigure(Change),
    /// Replaces the data with a new copy.
    Resync,
}

fn term_of(state: &ClusterState) -> Option<i64> {
    state.init_wal.parse().ok()
}

fn is_recovery(state: &ClusterState) -> bool {
    state.singleton && state.generation > 1 && term_of(state).is_none()
}

fn peer_in(role: Option<&Instance>) -> Option<PeerId> {
    role.map(|instance| ID_KEY.peer(instance))
}

impl World {
    pub(crate) fn next_step(&self) -> Option<Step> {
        let me = self.registration(&self.id)?;
        let Some(state) = &self.view.cluster else { return self.first_state(me) };
        if state.generation < self.volume_generation {
            return None;
        }

        let is_named = self.is_named_primary(state);
        let Some(set) = &self.set else {
            let is_new = state.generation == 1 && self.volume_generation == 0;
            return (is_named && is_new).then_some(Step::Initiate);
        };
        if state.generation > self.volume_generation {
            return Some(Step::SaveGeneration(state.generation));
        }
        if is_named && is_recovery(state) && !set.others.is_empty() {
            return Some(Step::Reconfigure(Change::ContinueAlone));
        }

        // A primary drops only entries that a majority has, so no acknowledged write depends on a stale member.
        if set.is_too_stale && set.others.iter().any(Member::is_primary) {
            return Some(Step::Resync);
        }

        // A primary that was cut off may not know of its successor yet.
        let is_current = term_of(state).map_or(is_named, |term| set.term >= term);
        if !set.me.is_primary() || !is_current {
            return None;
        }
        let desired = self.describe(set, me, state);
        if desired != *state {
            return Some(Step::Publish(Box::new(desired)));
        }
        self.next_change(set, state).map(Step::Reconfigure)
    }

    /// Whether a survivor has continued without this volume. Two such volumes could elect a second primary.
    pub(crate) fn is_given_up(&self) -> bool {
        let Some(state) = self.view.cluster.as_ref().filter(|state| !self.is_named_primary(state)) else {
            return false;
        };
        let recorded = state.other.get(RECOVERY_FIELD).and_then(|value| value.as_u64()).unwrap_or(0);
        let recovery = if is_recovery(state) { state.generation } else { recorded };
        (1..recovery).contains(&self.volume_generation)
    }

    /// A peer that has just restarted is registered twice. The newer instance is the live one.
    pub(crate) fn registration(&self, id: &PeerId) -> Option<&Instance> {
        self.view.peers.iter().filter(|peer| ID_KEY.peer(peer) == *id).max_by_key(|peer| peer.index)
    }

    fn is_named_primary(&self, state: &ClusterState) -> bool {
        peer_in(state.primary.as_ref()).as_ref() == Some(&self.id)
    }

    fn first_state(&self, me: &Instance) -> Option<Step> {
        let oldest = self.view.peers.iter().min_by_key(|peer| peer.index)?;
        if !ID_KEY.same(oldest, me) || self.volume_generation > 0 {
            return None;
        }
        let primary = Some(me.clone());
        let state = ClusterState { generation: 1, singleton: self.singleton, primary, ..ClusterState::default() };
        Some(Step::Publish(Box::new(state)))
    }

    /// Returns the cluster state that stands for the set of this primary.
    fn describe(&self, set: &ReplicaSet, me: &Instance, before: &ClusterState) -> ClusterState {
        let mut state = ClusterState {
            init_wal: set.term.to_string(),
            primary: Some(me.clone()),
            sync: None,
            asyncs: Vec::new(),
            deposed: Vec::new(),
            ..before.clone()
        };
        if is_recovery(before) {
            state.other.insert(RECOVERY_FIELD.to_owned(), before.generation.into());
        }

        // A singleton stays one during the first copy, but no longer once another member could get a vote.
        if state.singleton && set.others.iter().any(Member::is_secondary) {
            (state.singleton, state.freeze) = (false, None);
        }

        // The sync keeps its role unless another voter is in better shape.
        let former_sync = peer_in(before.sync.as_ref());
        let sync = set.others.iter().filter(|member| member.votes).max_by_key(|member| {
            (self.registration(&member.id).is_some(), member.is_secondary(), Some(&member.id) == former_sync.as_ref())
        });

        // Absent members stay listed, because a repair or a recovery finds their jobs here.
        for member in &set.others {
            let listed = before.members().find(|instance| ID_KEY.peer(instance) == member.id);
            match self.registration(&member.id) {
                registered if sync == Some(member) => state.sync = registered.or(listed).cloned(),
                Some(registered) => state.asyncs.push(registered.clone()),
                None => state.deposed.extend(listed.cloned()),
            }
        }

        if state.init_wal != before.init_wal || peer_in(state.sync.as_ref()) != former_sync {
            state.generation += 1;
        }
        state
    }

    fn next_change(&self, set: &ReplicaSet, state: &ClusterState) -> Option<Change> {
        if state.freeze.is_some() && !state.singleton {
            return None;
        }

        // Removing an absent voter is of no use until another member can take its vote.
        let candidate = set.others.iter().find(|member| !member.votes && set.has_caught_up(member));
        if let Some(candidate) = candidate
            && set.voters().count() < VOTERS
        {
            return Some(Change::GiveVote(candidate.id.clone()));
        }
        for member in &set.others {
            let is_absent = member.state == MemberState::Unreachable && self.registration(&member.id).is_none();
            if is_absent && (!member.votes || candidate.is_some()) {
                return Some(Change::Remove(member.id.clone()));
            }
        }

        // A single peer beside a singleton is the check of a deployment, and leaves again.
        let mut others: BTreeSet<_> = self.view.peers.iter().map(|peer| ID_KEY.peer(peer)).collect();
        others.remove(&self.id);
        if state.singleton && (self.singleton || others.len() < VOTERS - 1) {
            return None;
        }
        others.into_iter().find(|id| set.other(id).is_none()).map(Change::Add)
    }
}

#[cfg(test)]
mod tests;
