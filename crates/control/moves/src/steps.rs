//! The order of a move's steps.

use async_trait::async_trait;
use flynn_core::ApiState;
use flynn_core::operations::run_step;
use flynn_operations::{Attempt, Kind, StepError};
use flynn_types::operation::RESOURCE_MOVE;
use futures_util::FutureExt as _;

use crate::notes::Notes;
use crate::{copy, jobs};

const STOP: &str = "stop";
const COPY: &str = "copy";
const START: &str = "start";

/// The name and the description of each step.
pub(crate) const STEPS: [(&str, &str); 3] = [(STOP, "Stop the app"), (COPY, "Copy the data"), (START, "Start the app")];

pub struct ResourceMove {
    api: ApiState,
}

impl ResourceMove {
    pub fn new(api: &ApiState) -> Self {
        Self { api: api.clone() }
    }
}

#[async_trait]
impl Kind for ResourceMove {
    fn name(&self) -> &'static str {
        RESOURCE_MOVE
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes: Notes = attempt.data()?;
        let step = match attempt.step.as_str() {
            STOP => jobs::stop(&self.api, attempt, notes).boxed(),
            COPY => copy::copy_and_switch(&self.api, attempt, notes).boxed(),
            START => jobs::wait_until_scaled(&self.api, &notes.scale_requests).boxed(),
            unknown => return Err(StepError::Permanent(format!("this controller does not know the step {unknown}"))),
        };
        run_step(attempt, step).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes: Notes = attempt.data()?;
        let step = match attempt.step.as_str() {
            STOP => jobs::start_again(&self.api, attempt, notes).boxed(),
            COPY => copy::discard(&self.api, attempt, notes).boxed(),
            _ => return Ok(()),
        };
        run_step(attempt, step).await
    }
}
