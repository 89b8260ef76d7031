//! The steps of a move and of a restore. They decide, and act only through [`Effects`].

mod copy;
mod load;
mod pause;
mod switch;

use flynn_store::Result;
use flynn_types::error::ApiError;
use futures_util::FutureExt as _;

use crate::effects::Effects;
use crate::notes::Notes;

const LOAD: &str = "load";
const STOP: &str = "stop";
const COPY: &str = "copy";
const SWITCH: &str = "switch";
const START: &str = "start";

/// Returns the name and the description of each step.
pub fn of(notes: &Notes) -> &'static [(&'static str, &'static str)] {
    if notes.is_restore() {
        &[(LOAD, "Load the copy"), (STOP, "Stop the app"), (SWITCH, "Switch to the copy"), (START, "Start the app")]
    } else {
        &[(STOP, "Stop the app"), (COPY, "Copy the data"), (START, "Start the app")]
    }
}

/// Does a step. An earlier attempt may have done any part of it.
pub async fn run(effects: &dyn Effects, step: &str, notes: Notes) -> Result<()> {
    let running = match step {
        LOAD => load::run(effects, notes).boxed(),
        STOP if notes.is_restore() => switch::stop(effects, notes).boxed(),
        STOP => pause::stop_after_one_off_jobs(effects, notes).boxed(),
        COPY => copy::copy_and_switch(effects, notes).boxed(),
        SWITCH => switch::to_copy(effects, notes).boxed(),
        START if notes.is_restore() => switch::confirm(effects, notes).boxed(),
        START => effects.wait_until_scaled(&notes.scale_requests),
        unknown => return Err(ApiError::conflict(format!("this controller does not know the step {unknown}")).into()),
    };
    running.await
}

/// Takes a step back. All of it, a part of it, or none of it may have been done.
pub async fn undo(effects: &dyn Effects, step: &str, notes: Notes) -> Result<()> {
    let undoing = match step {
        LOAD | COPY => load::discard(effects, notes).boxed(),
        STOP => pause::start_again(effects, notes).boxed(),
        // This also stops the jobs, because the switch has started them even if the last step has not begun.
        SWITCH => switch::back(effects, notes).boxed(),
        _ => return Ok(()),
    };
    undoing.await
}
