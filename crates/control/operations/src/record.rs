//! Decides what an operation does next. Pure.

use flynn_types::operation::{Operation, OperationState, StepState};

use crate::kind::StepError;

/// Outlasts a failover and a rolling update, but ends an operation whose step kills each controller that tries it. Undoing has
/// no such limit, and neither has an irreversible operation: giving up would leave either of them half done.
const MAX_ATTEMPTS: i32 = 6;

/// A row of the table `operations`. It is public for the simulators of the kinds.
#[derive(Clone, Debug, Default)]
pub struct Record {
    pub operation: Operation,
    pub data: serde_json::Value,
    pub is_cancelled: bool,
    pub is_irreversible: bool,
    pub attempts: i32,
    pub term: i64,
}

impl Record {
    pub fn can_undo(&self) -> bool {
        self.operation.state == OperationState::Running && !self.is_irreversible
    }

    /// Turns the operation around. The caller has checked [`Self::can_undo`].
    pub fn begin_undo(&mut self, reason: String) {
        self.operation.state = OperationState::Undoing;
        self.operation.error = reason;
        self.forget_attempts();
    }

    /// Returns the position of the step to run or to undo now. Returns `None` if the operation has ended.
    pub fn begin_attempt(&mut self) -> Option<usize> {
        if self.can_undo() && self.attempts >= MAX_ATTEMPTS {
            let reason = match self.operation.retry_reason.as_str() {
                "" => "its controller stopped",
                reason => reason,
            };
            self.begin_undo(format!("a step has failed {MAX_ATTEMPTS} times: {reason}"));
        }

        let steps = &mut self.operation.steps;
        let (position, step_state, final_state) = match self.operation.state {
            OperationState::Running => {
                let position = steps.iter().position(|step| step.state != StepState::Done);
                (position, StepState::Running, OperationState::Succeeded)
            }
            OperationState::Undoing => {
                let position = steps.iter().rposition(|step| has_effects(step.state));
                let final_state = if self.is_cancelled { OperationState::Cancelled } else { OperationState::Failed };
                (position, StepState::Undoing, final_state)
            }
            _ => return None,
        };

        match position {
            Some(position) => steps[position].state = step_state,
            None => self.operation.state = final_state,
        }
        self.attempts = self.attempts.saturating_add(1);
        position
    }

    /// Records the outcome of the attempt that [`Self::begin_attempt`] has begun.
    pub fn end_attempt(&mut self, position: usize, outcome: Result<(), StepError>) {
        let step = &mut self.operation.steps[position];
        let was_undoing = step.state == StepState::Undoing;

        // A cancellation has overtaken the step. The step is undone next, whatever its outcome.
        if !was_undoing && self.operation.state == OperationState::Undoing {
            return;
        }

        match outcome {
            Err(StepError::Transient(reason)) => {
                self.operation.retry_reason = reason;
                return;
            }
            Ok(()) if was_undoing => step.state = StepState::Undone,
            Ok(()) => step.state = StepState::Done,
            // The earlier steps are still undone, because one of them may have stopped the app.
            Err(StepError::Permanent(reason)) if was_undoing => {
                step.state = StepState::Failed;
                self.operation.messages.push(format!("Cannot undo the step {:?}: {reason}", step.description));
            }
            Err(StepError::Permanent(reason)) if self.is_irreversible => {
                step.state = StepState::Failed;
                self.operation.state = OperationState::Failed;
                self.operation.error = reason;
            }
            Err(StepError::Permanent(reason)) => self.begin_undo(reason),
        }
        self.forget_attempts();
    }

    fn forget_attempts(&mut self) {
        self.attempts = 0;
        self.operation.retry_reason.clear();
        self.operation.progress_bytes = 0;
    }
}

fn has_effects(state: StepState) -> bool {
    matches!(state, StepState::Running | StepState::Done | StepState::Undoing)
}

#[cfg(test)]
mod tests {
    use flynn_types::operation::OperationStep;

    use super::*;

    fn record() -> Record {
        let operation = Operation { steps: vec![OperationStep::default(); 2], ..Operation::default() };
        Record { operation, ..Record::default() }
    }

    #[test]
    fn a_step_that_never_returns_is_given_up() {
        let mut record = record();
        for _ in 0..=MAX_ATTEMPTS {
            assert_eq!(record.begin_attempt(), Some(0));
        }

        assert_eq!(record.operation.state, OperationState::Undoing);
        assert_eq!(record.operation.error, "a step has failed 6 times: its controller stopped");
    }

    #[test]
    fn neither_an_undo_nor_an_irreversible_operation_is_given_up() {
        let irreversible = Record { is_irreversible: true, ..record() };
        let mut undoing = record();
        undoing.begin_attempt();
        undoing.begin_undo("cancelled".into());

        for mut record in [irreversible, undoing] {
            let state = record.operation.state;
            for _ in 0..10 * MAX_ATTEMPTS {
                assert_eq!(record.begin_attempt(), Some(0));
                record.end_attempt(0, Err(StepError::Transient("no answer".into())));
            }
            assert_eq!((record.operation.state, &*record.operation.retry_reason), (state, "no answer"));
        }
    }

    #[test]
    fn a_step_that_ends_after_a_cancellation_is_undone_for_that_reason() {
        for outcome in [Ok(()), Err(StepError::Permanent("broken".into()))] {
            let mut record = record();
            record.begin_attempt();
            record.begin_undo("cancelled".into());
            record.end_attempt(0, outcome);

            assert_eq!(record.begin_attempt(), Some(0));
            assert_eq!((record.operation.steps[0].state, &*record.operation.error), (StepState::Undoing, "cancelled"));
        }
    }
}
