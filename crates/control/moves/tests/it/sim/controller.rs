//! A controller's runner, without its database and its timers.

use std::task::{Context, Poll, Waker};

use flynn_moves::{Notes, steps};
use flynn_operations::StepError;
use flynn_types::operation::OperationState;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rand::RngExt as _;

use super::Mutation;
use super::effects::{SimulatedEffects, next_tick};
use super::load::TENANT_LEASE_TICKS;
use super::world::{SharedWorld, World};

const OPERATION_LEASE_TICKS: u64 = 10;

struct Attempt {
    position: usize,
    direction: OperationState,
    step: BoxFuture<'static, Result<(), StepError>>,
}

#[derive(Default)]
pub(super) struct Controller {
    /// Set while the controller believes that it holds the operation.
    term: Option<i64>,
    attempt: Option<Attempt>,
    paused_until: u64,
}

impl Controller {
    pub(super) fn is_idle(&self) -> bool {
        self.term.is_none()
    }

    /// Runs the controller up to its next `await`.
    pub(super) fn tick(&mut self, shared: &SharedWorld) {
        if !self.hold_operation(&mut shared.lock()) {
            return;
        }
        let Some(attempt) = &mut self.attempt else { return self.begin_attempt(shared) };

        // The runner learns of a cancellation only when it renews its lease.
        let mut world = shared.lock();
        let is_interrupted = attempt.direction != world.records.operation.operation.state && world.one_in(10);
        drop(world);

        let polled = attempt.step.poll_unpin(&mut Context::from_waker(Waker::noop()));
        match polled {
            Poll::Ready(outcome) => self.end_attempt(&mut shared.lock(), outcome),
            Poll::Pending if is_interrupted => self.end_attempt(&mut shared.lock(), Ok(())),
            Poll::Pending => {}
        }
    }

    /// Claims the operation, or renews its lease. Returns whether the controller works on it during this tick.
    fn hold_operation(&mut self, world: &mut World) -> bool {
        if world.now < self.paused_until {
            return false;
        }

        let Some(term) = self.term else {
            let is_barred = world.is_mutated(Mutation::NoTakeover) && world.records.operation.term > 0;
            if world.leased_until <= world.now && !world.has_ended() && !is_barred {
                world.records.operation.term += 1;
                world.leased_until = world.now + OPERATION_LEASE_TICKS;
                self.term = Some(world.records.operation.term);
            }
            return false;
        };

        if world.fault(80, "a controller crashes") {
            *self = Self::default();
        } else if world.fault(40, "a controller pauses") {
            let longest = if world.one_in(3) { 2 * TENANT_LEASE_TICKS } else { 5 * OPERATION_LEASE_TICKS };
            self.paused_until = world.now + world.random.random_range(2..longest);
        } else if term == world.records.operation.term {
            world.leased_until = world.now + OPERATION_LEASE_TICKS;
            return true;
        } else if self.attempt.is_some() && !world.one_in(30) {
            return true;
        } else {
            *self = Self::default();
        }
        false
    }

    fn begin_attempt(&mut self, shared: &SharedWorld) {
        let mut world = shared.lock();
        let record = &mut world.records.operation;
        let Some(position) = record.begin_attempt() else {
            self.term = None;
            return;
        };

        let (term, direction) = (record.term, record.operation.state);
        let name = record.operation.steps[position].name.clone();
        let notes: Notes = serde_json::from_value(record.data.clone()).unwrap();
        world.log(format!("term {term}: {direction} {name}"));

        let effects = SimulatedEffects { world: shared.clone(), term, direction };
        let step = async move {
            let outcome = match direction {
                OperationState::Undoing => steps::undo(&effects, &name, notes).await,
                _ => steps::run(&effects, &name, notes).await,
            };

            // The controller can die between a step and its record.
            next_tick().await;
            outcome.map_err(|err| err.into_api_error().map_or(StepError::Permanent("not found".into()), Into::into))
        };
        self.attempt = Some(Attempt { position, direction, step: step.boxed() });
    }

    fn end_attempt(&mut self, world: &mut World, outcome: Result<(), StepError>) {
        let position = self.attempt.take().unwrap().position;
        if self.term == Some(world.records.operation.term) {
            world.log(format!("{outcome:?}"));
            world.records.operation.end_attempt(position, outcome);
        }
    }
}
