//! The state machine: events in, effects out.

mod evaluate;
mod operations;

use flynn_types::sirenia::{ClusterState, Tunables};

use crate::state::{Hold, Lifecycle, Operation, Plan, UncertainWrite, WaitReason};
use crate::{Effect, Event, FenceFailure, Position, State, Ticket, View, WriteFailure};

/// Returns the peer's next state and the effects to perform.
///
/// Pure: equal states and events give equal results. Effects are carried out in their order; see [`Effect`].
pub fn next<P: Position>(state: &State, event: Event<P>) -> (State, Vec<Effect<P>>) {
    let mut step = Step { state: state.clone(), effects: Vec::new() };
    if step.state.lifecycle != Lifecycle::Exited {
        step.apply(event);
        step.evaluate();
    }
    (step.state, step.effects)
}

/// The state and effects while one event is handled.
struct Step<P> {
    state: State,
    effects: Vec<Effect<P>>,
}

impl<P: Position> Step<P> {
    fn apply(&mut self, event: Event<P>) {
        match event {
            Event::Discovered(view) => self.apply_view(*view),
            Event::Fenced(ticket, result) => {
                if let Some(Operation::Fence(plan)) = self.take_operation(ticket) {
                    self.on_fenced(plan, result);
                }
            }
            Event::Written(ticket, result) => {
                if let Some(Operation::Write { index, cluster }) = self.take_operation(ticket) {
                    self.on_written(index, *cluster, result);
                }
            }
            Event::Configured(ticket, result) => {
                if let Some(Operation::Configure(config)) = self.take_operation(ticket) {
                    self.on_configured(*config, result);
                }
            }
            Event::Timer => {
                self.state.timer = false;
                self.state.hold = Hold::Nothing;
                self.state.failed = None;
            }
            Event::Tune(tunables) => self.tune(tunables),
            Event::Stop => self.state.lifecycle = Lifecycle::Stopping,
        }
    }

    /// Takes the operation that a result belongs to. Returns `None` if that operation was cancelled.
    fn take_operation(&mut self, ticket: Ticket) -> Option<Operation> {
        if ticket == self.state.ticket { self.state.operation.take() } else { None }
    }

    /// Applies a view. If its cluster state is not newer, only the list of peers is used.
    fn apply_view(&mut self, mut view: View) {
        view.peers.sort_by_key(|peer| peer.index);
        if let Some(current) = &mut self.state.view
            && view.index <= current.index
        {
            (current.peers, current.at) = (view.peers, view.at);
            return;
        }
        if matches!(self.state.uncertain_write, UncertainWrite::At(index) if index < view.index) {
            self.state.uncertain_write = UncertainWrite::None; // a write at the older index is refused from now on
        }
        self.state.hold = Hold::Nothing;
        self.state.view = Some(view);
    }

    fn on_fenced(&mut self, plan: Plan, result: Result<P, FenceFailure<P>>) {
        let position = match result {
            Ok(position) => position,
            Err(FenceFailure::Offline) => {
                self.state.applied = None;
                return self.retry_later(Hold::Declaring, WaitReason::Offline);
            }
            Err(FenceFailure::Behind(position)) => return self.on_behind(&position),
            Err(FenceFailure::Failed(reason)) => {
                self.state.applied = None;
                return self.retry_later(Hold::Declaring, WaitReason::Fence(reason));
            }
        };
        self.state.applied = None; // a fenced database must always be configured again
        match self.initial_position() {
            // The database has checked this too, but acknowledged commits depend on it.
            Ok(needed) if position < needed => self.on_behind(&position),
            Err(malformed) => self.retry_later(Hold::Declaring, malformed),
            Ok(_) => self.declare(plan, &position),
        }
    }

    fn on_behind(&mut self, position: &P) {
        let needed = self.state.cluster().map(|(_, cluster)| cluster.init_wal.clone()).unwrap_or_default();
        self.retry_later(Hold::Declaring, WaitReason::NotCaughtUp { own: position.to_string(), needed });
    }

    fn on_written(&mut self, index: u64, cluster: ClusterState, result: Result<u64, WriteFailure>) {
        match result {
            Ok(written) => {
                self.state.uncertain_write = UncertainWrite::None;
                self.state.hold = Hold::Nothing;
                // A newer state may have arrived before this response.
                if let Some(view) = self.state.view.as_mut().filter(|view| view.index < written) {
                    (view.index, view.cluster) = (written, Some(cluster));
                }
            }
            Err(WriteFailure::Refused) => {
                if matches!(self.state.uncertain_write, UncertainWrite::At(at) if at <= index) {
                    self.state.uncertain_write = UncertainWrite::None; // earlier writes are refused too
                }
                if self.state.view.as_ref().is_some_and(|view| view.index <= index) {
                    self.retry_later(Hold::Everything, WaitReason::Newer);
                }
            }
            Err(WriteFailure::Uncertain) => {
                if self.state.view.as_ref().is_some_and(|view| view.index <= index) {
                    if self.state.uncertain_write != UncertainWrite::Unknown {
                        self.state.uncertain_write = UncertainWrite::At(index);
                    }
                    self.retry_later(Hold::Everything, WaitReason::Uncertain);
                }
            }
        }
    }

    fn on_configured(&mut self, config: flynn_types::sirenia::Config, result: Result<(), String>) {
        match result {
            Ok(()) => {
                self.state.applied = Some(config);
                self.state.failed = None;
                self.state.retry_reason = None;
            }
            Err(reason) => {
                self.state.failed = Some(config);
                self.state.retry_reason = Some(reason);
                self.start_timer();
            }
        }
    }

    fn tune(&mut self, tunables: Tunables) {
        let newer = self.state.cluster().is_some_and(|(_, cluster)| {
            tunables.version > cluster.tunables.as_ref().map_or(0, |current| current.version)
        });
        if newer && self.state.role == flynn_types::sirenia::Role::Primary {
            self.state.tunables = Some(tunables);
        }
    }

    fn retry_later(&mut self, hold: Hold, waiting: WaitReason) {
        self.state.hold = hold;
        self.state.waiting = Some(waiting);
        self.start_timer();
    }

    fn start_timer(&mut self) {
        if !std::mem::replace(&mut self.state.timer, true) {
            self.effects.push(Effect::Retry);
        }
    }
}
