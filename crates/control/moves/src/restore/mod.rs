//! The order of a restore's steps.

mod load;
mod one_off_jobs;
mod switch;
mod uptime;

use async_trait::async_trait;
use flynn_core::ApiState;
use flynn_core::operations::run_step;
use flynn_operations::{Attempt, Kind, StepError};
use flynn_types::operation::RESOURCE_RESTORE;
use futures_util::FutureExt as _;

use crate::jobs;
use crate::notes::Notes;

const LOAD: &str = "load";
const STOP: &str = "stop";
const SWITCH: &str = "switch";
const START: &str = "start";

/// The name and the description of each step.
pub(crate) const STEPS: [(&str, &str); 4] =
    [(LOAD, "Load the copy"), (STOP, "Stop the app"), (SWITCH, "Switch to the copy"), (START, "Start the app")];

pub struct ResourceRestore {
    api: ApiState,
}

impl ResourceRestore {
    pub fn new(api: &ApiState) -> Self {
        Self { api: api.clone() }
    }
}

#[async_trait]
impl Kind for ResourceRestore {
    fn name(&self) -> &'static str {
        RESOURCE_RESTORE
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes: Notes = attempt.data()?;
        let step = match attempt.step.as_str() {
            LOAD => load::run(&self.api, attempt, notes).boxed(),
            STOP => switch::stop(&self.api, attempt, notes).boxed(),
            SWITCH => switch::to_copy(&self.api, attempt, notes).boxed(),
            START => switch::confirm(&self.api, attempt, notes).boxed(),
            unknown => return Err(StepError::Permanent(format!("this controller does not know the step {unknown}"))),
        };
        run_step(attempt, step).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes: Notes = attempt.data()?;
        let step = match attempt.step.as_str() {
            LOAD => load::discard(&self.api, attempt, notes).boxed(),
            STOP => jobs::start_again(&self.api, attempt, notes).boxed(),
            // This also stops the jobs, because the switch has started them even if the last step has not begun.
            SWITCH => switch::back(&self.api, attempt, notes).boxed(),
            _ => return Ok(()),
        };
        run_step(attempt, step).await
    }
}
