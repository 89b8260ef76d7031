//! Rolls back the deployment of a database: the same steps, with the releases exchanged. The usual rollback would stop
//! peers that others need.

use super::database_rollout_planner::Peer;
use super::rollout_planner::{ObservedState, Plan};
use super::state_machine::{DownJob, Effect, Event, Outcome, State, Transition, finish, step as forward};

pub(super) fn start(reason: String) -> Transition {
    (State::RollingBack { reason, inner: Box::new(State::Observing) }, Some(Effect::Observe))
}

pub(super) fn step(plan: &Plan, reason: String, inner: State, event: Event) -> Transition {
    match forward(&exchanged_plan(plan), inner, exchanged_event(event)) {
        (State::Switching, _) => (State::Removing { reason }, Some(Effect::RemoveFormation)),
        (State::SavingFailure, Some(Effect::SaveFailure { reason: cause, .. })) => {
            let reason = format!("{reason}\ncannot restore all jobs of the old release: {cause}");
            (State::RollbackFailed { reason }, Some(Effect::Observe))
        }
        (inner, effect) => (State::RollingBack { reason, inner: Box::new(inner) }, effect.map(exchanged_effect)),
    }
}

/// Finishes a failed rollback. The new formation is deleted only if it has no jobs: the database may depend on them.
pub(super) fn finish_incomplete(reason: String, observed: &ObservedState) -> Transition {
    let left: Vec<_> = observed.new.counts.iter().filter(|(_, count)| **count > 0).collect();
    if left.is_empty() {
        return (State::Removing { reason }, Some(Effect::RemoveFormation));
    }
    let left: Vec<_> = left.into_iter().map(|(kind, count)| format!("{kind}={count}")).collect();
    let what = "deploy the new release again when that is repaired";
    finish(Outcome::Failed(format!("{reason}\nthe new release keeps {}: {what}", left.join(" "))))
}

fn exchanged_plan(plan: &Plan) -> Plan {
    let types = plan.counts.keys().cloned().collect();
    Plan { types, tags: Default::default(), is_rollback: true, ..plan.clone() }
}

fn exchanged_event(event: Event) -> Event {
    match event {
        Event::Observed(ObservedState { old, new, mut peers, .. }) => {
            let exchanged = |peer: Peer| Peer { release: peer.release.map(|release| release.other()), ..peer };
            peers.list = peers.list.into_iter().map(exchanged).collect();
            Event::Observed(ObservedState {
                old: new,
                new: old,
                switched: false,
                cancelled: false,
                peers,
                preflight_passed: true,
                has_stayed_up: true,
            })
        }
        Event::Down(down) => Event::Down(DownJob { release: down.release.other(), ..down }),
        event => event,
    }
}

fn exchanged_effect(effect: Effect) -> Effect {
    match effect {
        Effect::Scale(mut change) => {
            change.release = change.release.other();
            Effect::Scale(change)
        }
        effect => effect,
    }
}
