//! Starts the state machine's operations: fence, write and configure.

use flynn_types::sirenia::{ClusterState, Role};

use super::Step;
use crate::config::{config_of, same, stopped};
use crate::state::{Hold, Lifecycle, Operation, Plan, UncertainWrite, WaitReason};
use crate::{Effect, Position, Ticket};

impl<P: Position> Step<P> {
    fn start_operation(&mut self, operation: Operation) -> Ticket {
        self.state.ticket += 1;
        self.state.operation = Some(operation);
        self.state.ticket
    }

    /// Returns the log position at which the generation starts.
    pub(super) fn initial_position(&self) -> Result<P, WaitReason> {
        let position = self.state.cluster().map(|(_, cluster)| cluster.init_wal.clone()).unwrap_or_default();
        if position.is_empty() {
            return Ok(P::default()); // some databases write position zero as an empty string
        }
        position.parse().map_err(|err: P::Err| WaitReason::Malformed { position, reason: err.to_string() })
    }

    pub(super) fn fence(&mut self, plan: Plan) {
        match self.initial_position() {
            Ok(at_least) => {
                let ticket = self.start_operation(Operation::Fence(plan));
                self.effects.push(Effect::Fence { ticket, at_least });
            }
            Err(malformed) => self.retry_later(Hold::Declaring, malformed),
        }
    }

    /// Writes the new generation after the database is fenced, if it is still needed.
    pub(super) fn declare(&mut self, plan: Plan, position: &P) {
        let Some(view) = self.state.view.clone() else { return };
        let Some(cluster) = &view.cluster else { return };
        let peers = self.state.registered_peers(&view);
        if !self.is_still_needed(plan, cluster, &peers) {
            return;
        }
        if let Some(declared) = self.declared(plan, cluster, &peers) {
            self.write(view.index, ClusterState { init_wal: position.to_string(), ..declared });
        }
    }

    pub(super) fn write(&mut self, index: u64, cluster: ClusterState) {
        if self.state.operation.is_some() || self.state.hold != Hold::Nothing {
            return;
        }
        let leader = cluster.primary.as_ref().map(|primary| primary.id.clone()).unwrap_or_default();
        let cluster = Box::new(cluster);
        let ticket = self.start_operation(Operation::Write { index, cluster: cluster.clone() });
        self.effects.push(Effect::Write { ticket, index, cluster, leader });
    }

    /// Configures the database for the peer's role, once that is safe.
    pub(super) fn configure(&mut self) {
        let Some(view) = &self.state.view else { return };
        let config = match &view.cluster {
            Some(cluster) => {
                let peers = self.state.registered_peers(view);
                config_of(self.state.role, &self.state.me.id, cluster, &self.state.me.key, &peers)
            }
            None => stopped(),
        };
        let declares = matches!(self.state.operation, Some(Operation::Fence(_) | Operation::Write { .. }));
        let acts = matches!(config.role, Role::Primary | Role::Sync);
        let unsettled =
            acts && (self.state.uncertain_write != UncertainWrite::None || self.state.hold == Hold::Everything);
        if declares || unsettled || self.state.same(&self.state.failed, &config) {
            return;
        }
        self.start_configure(config);
    }

    fn start_configure(&mut self, config: flynn_types::sirenia::Config) {
        let key = &self.state.me.key;
        let in_flight = matches!(&self.state.operation, Some(Operation::Configure(other)) if same(other, &config, key));
        if in_flight || self.state.operation.is_none() && self.state.same(&self.state.applied, &config) {
            return;
        }
        self.state.applied = None;
        let ticket = self.start_operation(Operation::Configure(Box::new(config.clone())));
        self.effects.push(Effect::Configure { ticket, config: Box::new(config) });
    }

    /// Stops the database, then deregisters.
    pub(super) fn leave(&mut self) {
        self.state.role = Role::None;
        let config = stopped();
        if self.state.same(&self.state.applied, &config) {
            self.state.lifecycle = Lifecycle::Exited;
            self.effects.push(Effect::Deregister);
        } else if !self.state.same(&self.state.failed, &config) {
            self.start_configure(config);
        }
    }
}
