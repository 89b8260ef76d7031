//! Decides what the current state requires, regardless of the event that led to it.

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Role};

use super::Step;
use crate::config::role_in;
use crate::declare;
use crate::state::{Hold, Lifecycle, Plan, UncertainWrite, WaitReason};
use crate::{Effect, Position, View};

const MODE_MISMATCH: &str = "configured for singleton mode but cluster found in normal mode";

impl<P: Position> Step<P> {
    pub(super) fn evaluate(&mut self) {
        if self.state.lifecycle == Lifecycle::Stopping {
            return self.leave();
        }
        let Some(view) = self.state.view.clone() else { return };
        if self.state.hold == Hold::Nothing {
            self.state.waiting = None;
        }
        let followed = match &view.cluster {
            None => self.without_state(&view),
            Some(cluster) => self.follow(cluster, &view),
        };
        if followed {
            self.configure();
        }
    }

    /// Returns whether the role is known.
    fn without_state(&mut self, view: &View) -> bool {
        let volume = self.state.volume;
        if volume.generation > 0 || volume.has_data {
            self.state.waiting = Some(WaitReason::StateLost(volume.generation));
            // A running database keeps its role: the last known state still applies.
            if self.state.role == Role::Unknown {
                self.state.role = Role::Unassigned;
            }
            return self.state.role == Role::Unassigned;
        }
        let peers = self.state.registered_peers(view);
        let me = peers.find(&self.state.me.id);
        let is_first = me.is_some() && peers.first() == me;
        let first = declare::initial_state(&peers, self.state.me.singleton, P::default().to_string(), view.at);
        self.state.role = Role::Unassigned;
        match (is_first, first) {
            (true, Some(cluster)) => self.write(view.index, cluster),
            (true, None) => self.state.waiting = Some(WaitReason::SecondPeer),
            (false, _) => self.state.waiting = Some(WaitReason::FirstPeer),
        }
        true
    }

    /// Returns whether the role is known.
    fn follow(&mut self, cluster: &ClusterState, view: &View) -> bool {
        let saved = self.state.volume.generation;
        if cluster.generation < saved {
            self.state.waiting = Some(WaitReason::OlderState { found: cluster.generation, saved });
            return false;
        }
        if self.state.me.singleton && !cluster.singleton {
            self.state.lifecycle = Lifecycle::Exited;
            self.effects.push(Effect::Fail(MODE_MISMATCH));
            return false;
        }
        if cluster.generation > saved {
            self.state.volume.generation = cluster.generation;
            self.effects.push(Effect::SaveGeneration(cluster.generation));
        }
        self.state.role = role_in(cluster, &self.state.me.key, &self.state.me.id);
        match self.state.role {
            Role::Primary => self.as_primary(cluster, view),
            Role::Sync => self.as_sync(cluster, view),
            Role::Deposed => self.wait(WaitReason::Deposed),
            Role::Unassigned => self.wait(match &cluster.primary {
                Some(primary) if cluster.singleton && !self.state.registered_peers(view).has(primary) => {
                    WaitReason::SingletonLost(self.state.me.key.peer(primary))
                }
                _ => WaitReason::Primary,
            }),
            Role::Async | Role::Unknown | Role::None => {}
        }
        true
    }

    fn as_primary(&mut self, cluster: &ClusterState, view: &View) {
        if self.is_busy() {
            return;
        }
        let peers = self.state.registered_peers(view);
        let mut current = declare::refreshed(cluster, &peers);
        let version = |cluster: &ClusterState| cluster.tunables.as_ref().map_or(0, |tunables| tunables.version);
        if self.state.tunables.as_ref().is_some_and(|desired| desired.version > version(cluster)) {
            current.tunables.clone_from(&self.state.tunables);
        }
        if self.state.uncertain_write != UncertainWrite::None || current != *cluster {
            return self.write(view.index, current);
        }
        if let Some(freeze) =
            cluster.freeze.as_ref().filter(|_| self.state.me.singleton || !declare::is_scaled_out(cluster, &peers))
        {
            return self.wait(WaitReason::Freeze(freeze.reason.clone()));
        }
        let plan = self.primary_plan(cluster, &peers);
        let asyncs = declare::with_registered_asyncs(cluster, &peers);
        match plan {
            Some(plan) if self.state.is_database_running() => self.fence(plan),
            Some(_) => {}
            None if !cluster.singleton && asyncs != *cluster => self.write(view.index, asyncs),
            None => {}
        }
    }

    fn primary_plan(&self, cluster: &ClusterState, peers: &declare::Peers<'_>) -> Option<Plan> {
        let plan = match &cluster.sync {
            _ if cluster.singleton && self.state.me.singleton => return None,
            _ if cluster.singleton => Plan::NormalMode,
            Some(sync) if peers.has(sync) => return None,
            _ => Plan::ReplaceSync,
        };
        self.declared(plan, cluster, peers).map(|_| plan)
    }

    fn as_sync(&mut self, cluster: &ClusterState, view: &View) {
        if self.is_busy() {
            return;
        }
        if self.state.uncertain_write != UncertainWrite::None {
            return self.write(view.index, cluster.clone());
        }
        let peers = self.state.registered_peers(view);
        if cluster.primary.as_ref().is_none_or(|primary| peers.has(primary)) {
            return;
        }
        if let Some(freeze) = &cluster.freeze {
            return self.wait(WaitReason::Freeze(freeze.reason.clone()));
        }
        match self.declared(Plan::ReplacePrimary, cluster, &peers) {
            None => self.wait(WaitReason::Async),
            Some(_) if self.state.is_database_running() => self.fence(Plan::ReplacePrimary),
            Some(_) => self.wait(WaitReason::Offline),
        }
    }

    /// Returns the cluster state that a plan leads to, or `None` if the peers for it are missing.
    pub(super) fn declared(
        &self,
        plan: Plan,
        cluster: &ClusterState,
        peers: &declare::Peers<'_>,
    ) -> Option<ClusterState> {
        let me: &Instance = peers.find(&self.state.me.id).or(match plan {
            // Its registration may be missing from a late view; as the sync it is in the state.
            Plan::ReplacePrimary => cluster.sync.as_ref(),
            Plan::ReplaceSync | Plan::NormalMode => cluster.primary.as_ref(),
        })?;
        match plan {
            Plan::ReplacePrimary | Plan::ReplaceSync => declare::takeover(cluster, me, peers),
            Plan::NormalMode => declare::normal_mode(cluster, me, peers),
        }
    }

    /// Whether the plan is still needed now that the database is fenced.
    pub(super) fn is_still_needed(&self, plan: Plan, cluster: &ClusterState, peers: &declare::Peers<'_>) -> bool {
        let is_missing = |entry: &Option<Instance>| entry.as_ref().is_some_and(|entry| !peers.has(entry));
        let role = role_in(cluster, &self.state.me.key, &self.state.me.id);
        (cluster.freeze.is_none() || declare::is_scaled_out(cluster, peers))
            && match plan {
                Plan::ReplacePrimary => role == Role::Sync && is_missing(&cluster.primary),
                Plan::ReplaceSync | Plan::NormalMode => {
                    role == Role::Primary && self.primary_plan(cluster, peers) == Some(plan)
                }
            }
    }

    fn is_busy(&self) -> bool {
        self.state.operation.is_some() || self.state.hold != Hold::Nothing
    }

    /// Records why the peer waits, unless it is waiting to retry a failure.
    fn wait(&mut self, waiting: WaitReason) {
        if self.state.hold == Hold::Nothing {
            self.state.waiting = Some(waiting);
        }
    }
}
