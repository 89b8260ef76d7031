//! Rolls back the deployment of a database: the same steps, with the releases exchanged. The usual rollback would stop peers
//! that others need.

use super::next::{ObservedState, Plan};
use super::peers::Peer;
use super::step::{Down, Effect, Event, Outcome, State, Stepped, finish, step as forward};

pub(super) fn begin(reason: String) -> Stepped {
    (State::Returning { reason, way: Box::new(State::Looking) }, Some(Effect::Look))
}

pub(super) fn step(plan: &Plan, reason: String, way: State, event: Event) -> Stepped {
    match forward(&exchanged_plan(plan), way, exchanged_event(event)) {
        (State::Switching, _) => (State::Removing { reason }, Some(Effect::Remove)),
        (State::Saving, Some(Effect::Save { reason: also, .. })) => {
            let reason = format!("{reason}\nthe old release has not all of its jobs back: {also}");
            (State::Stranded { reason }, Some(Effect::Look))
        }
        (way, effect) => (State::Returning { reason, way: Box::new(way) }, effect.map(exchanged_effect)),
    }
}

/// The new release's formation goes if it has no jobs; those that it has may be all that keeps the database going.
pub(super) fn stranded(reason: String, seen: &ObservedState) -> Stepped {
    let left: Vec<_> = seen.new.counts.iter().filter(|(_, count)| **count > 0).collect();
    if left.is_empty() {
        return (State::Removing { reason }, Some(Effect::Remove));
    }
    let left: Vec<_> = left.into_iter().map(|(kind, count)| format!("{kind}={count}")).collect();
    let what = "deploy the new release again when that is repaired";
    finish(Outcome::Failed(format!("{reason}\nthe new release keeps {}: {what}", left.join(" "))))
}

fn exchanged_plan(plan: &Plan) -> Plan {
    let types = plan.counts.keys().cloned().collect();
    Plan { types, tags: Default::default(), returns: true, ..plan.clone() }
}

fn exchanged_event(event: Event) -> Event {
    match event {
        Event::Seen(ObservedState { old, new, mut peers, .. }) => {
            let exchanged = |peer: Peer| Peer { release: peer.release.map(|release| release.other()), ..peer };
            peers.list = peers.list.into_iter().map(exchanged).collect();
            Event::Seen(ObservedState { old: new, new: old, switched: false, cancelled: false, peers, tried: true })
        }
        Event::Down(down) => Event::Down(Down { release: down.release.other(), ..down }),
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
