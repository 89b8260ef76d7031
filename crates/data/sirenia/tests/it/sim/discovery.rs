//! An abstract discoverd: one document with compare-and-set, registrations that expire, and readers that lag.

use std::collections::VecDeque;

use flynn_sirenia::{View, WriteFailure};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::ClusterState;
use rand::RngExt;

use super::Mutation;

/// Milliseconds after the last heartbeat.
const TTL: u64 = 1000;
/// The slowest reader lags behind by this many changes.
const MAX_LAG: usize = 12;

pub(crate) struct Discovery {
    index: u64,
    pub(crate) cluster_index: u64,
    pub(crate) cluster: Option<ClusterState>,
    instances: Vec<(Instance, u64)>,
    /// The views that readers may get, newest last.
    views: VecDeque<View>,
    pub(crate) mutation: Option<Mutation>,
}

impl Discovery {
    pub(crate) fn new(mutation: Option<Mutation>) -> Self {
        let views = VecDeque::from([View::default()]);
        Self { index: 0, cluster_index: 0, cluster: None, instances: Vec::new(), views, mutation }
    }

    pub(crate) fn heartbeat(&mut self, instance: Instance, now: u64) {
        if let Some((existing, heartbeat)) = self.instances.iter_mut().find(|(existing, _)| existing.id == instance.id)
        {
            *heartbeat = now;
            if existing.meta == instance.meta {
                return;
            }
            existing.meta = instance.meta; // another peer at the address of one that is gone; it inherits the index
        } else {
            self.index += 1;
            self.instances.push((Instance { index: self.index, ..instance }, now));
        }
        self.changed();
    }

    pub(crate) fn expire(&mut self, now: u64) {
        let before = self.instances.len();
        self.instances.retain(|(_, heartbeat)| heartbeat + TTL > now);
        if self.instances.len() != before {
            self.changed();
        }
    }

    pub(crate) fn write(&mut self, index: u64, mut cluster: ClusterState) -> Result<u64, WriteFailure> {
        if index != self.cluster_index && self.mutation != Some(Mutation::LastWriterWins) {
            return Err(WriteFailure::Refused);
        }
        if let (Some(Mutation::SameGeneration), Some(existing)) = (self.mutation, &self.cluster) {
            cluster.generation = existing.generation;
        }
        self.index += 1;
        (self.cluster_index, self.cluster) = (self.index, Some(cluster));
        self.changed();
        Ok(self.index)
    }

    fn changed(&mut self) {
        let peers = self.instances.iter().map(|(instance, _)| instance.clone()).collect();
        let index = self.cluster_index;
        let cluster = self.cluster.clone();
        self.views.push_back(View { peers, index, cluster, ..View::default() });
        if self.views.len() > MAX_LAG {
            self.views.pop_front();
        }
    }

    /// Returns the newest view, or sometimes an older one, even older than the reader's previous view.
    pub(crate) fn view(&self, rng: &mut impl RngExt, lag: bool) -> View {
        let newest = self.views.len() - 1;
        let position = if lag && rng.random_bool(0.3) { rng.random_range(0..=newest) } else { newest };
        self.views[position].clone()
    }
}
