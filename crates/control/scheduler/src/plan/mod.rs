//! Plans the actions that turn the current state into the desired one.

mod draft;
mod drain;
mod explain;
mod formation;
mod loans;
mod maintenance;
mod numbers;
mod omni;
mod place;
mod restart;
mod rolling;
mod volumes;

use crate::action::Action;
use crate::time::Time;
use crate::world::World;
use draft::Draft;

/// Returns the next actions.
///
/// Pure: equal worlds give equal plans. It examines only what changed since the last [`World::commit`]; after
/// [`World::mark_all`] it examines everything, with the same result. The caller passes the plan to [`World::commit`],
/// which keeps each action in flight until its response arrives.
pub fn plan(world: &World, now: Time) -> Vec<Action> {
    let mut draft = Draft::new(world, now);
    if world.can_schedule(now) {
        for index in draft.by_priority() {
            draft.formation(index);
        }
        draft.stops();
        draft.orphans();
    }
    draft.hosts();
    // Until the list of formations has arrived, nearly every job would cause a request of its own.
    if world.formations_current {
        draft.fetches();
    }
    draft.saves();
    draft.actions
}
