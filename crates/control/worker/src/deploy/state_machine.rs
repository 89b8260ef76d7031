//! The course of a deployment, as a state machine: [`step`] takes a state and what happened, and gives the next state and
//! what to do. Every effect is answered by an event; without an effect the machine waits for what others do.

use flynn_types::controller::Processes;

use super::database_rollback;
use super::next::{Change, Next, ObservedState, Plan, Release, Then, next};
use super::peers::Unsettled;

/// How often a job of the new release may be started again. The scheduler mostly says before that it keeps crashing.
const RESTARTS: i32 = 5;

/// A job that went down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Down {
    pub release: Release,
    pub kind: String,
    /// As its host knows it.
    pub job: String,
    /// What its host said.
    pub error: Option<String>,
    pub exit_status: Option<i32>,
    /// How often its predecessors went down before it.
    pub restarts: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Seen(ObservedState),
    /// A change of a formation was accepted.
    Requested(String),
    /// A request ended: fulfilled, or replaced by another.
    Ended {
        request: String,
        fulfilled: bool,
    },
    Down(Down),
    /// The scheduler says why a request is not fulfilled, and will not be soon.
    Stuck {
        request: String,
        reason: String,
    },
    /// What was waited for did not come; with the wait's length in seconds.
    TimedOut(u64),
    /// Somebody wants the deployment to end.
    Cancelled,
    /// The app has the new release.
    Switched,
    /// The reason of the failure is recorded, in full.
    Saved(String),
    /// The new release's formation is gone.
    Removed,
    /// The database's peer was told, or is gone.
    Told,
    /// What was to be done cannot be done, and trying again is of no use.
    Refused(String),
    Finished,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// See what runs.
    Look,
    Scale(Change),
    /// Give the app its new release.
    Switch,
    /// Record why the deployment failed, with what is known of a job that went down.
    Save {
        reason: String,
        culprit: Option<Down>,
    },
    /// Delete the new release's formation.
    Remove,
    /// Have a peer of the database leave its cluster; by its address.
    Leave(String),
    /// Have the new release of a single database show that it starts.
    Try,
    Finish(Outcome),
}

/// How a deployment ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Complete,
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Looking,
    Scaling {
        rising: bool,
        then: Then,
    },
    Waiting {
        request: String,
        rising: bool,
    },
    /// A peer of the database is being told something.
    Telling,
    /// The database's peers are looked at until nothing keeps the next one from leaving.
    Settling(Unsettled),
    Switching,
    /// From here on it only goes back.
    Saving,
    Restoring {
        reason: String,
        request: Option<String>,
    },
    /// A database's peers go back as they came.
    Returning {
        reason: String,
        way: Box<State>,
    },
    /// They could not: how far did they get?
    Stranded {
        reason: String,
    },
    Removing {
        reason: String,
    },
    Finishing,
    Over,
}

/// How long a state may last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The app's own for a step.
    Step,
    /// The same, of a step that nobody can cancel: it goes back already.
    Returning,
    /// That for jobs which come back.
    Restoring,
    /// That for a database to have everything everywhere.
    Settling,
    /// The same while data is copied.
    Copying,
}

/// What a state waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited<'a> {
    /// A request of somebody else to be fulfilled.
    Request(&'a str),
    /// Something that only another look shows.
    Peers,
}

impl State {
    /// What the state waits for, and how long.
    pub fn awaited(&self) -> Option<(Awaited<'_>, Limit)> {
        match self {
            Self::Waiting { request, .. } => Some((Awaited::Request(request), Limit::Step)),
            Self::Settling(Unsettled { copying: false, .. }) => Some((Awaited::Peers, Limit::Settling)),
            Self::Settling(Unsettled { copying: true, .. }) => Some((Awaited::Peers, Limit::Copying)),
            Self::Restoring { request: Some(request), .. } => Some((Awaited::Request(request), Limit::Restoring)),
            Self::Returning { way, .. } => way.awaited().map(|(awaited, limit)| match limit {
                Limit::Step => (awaited, Limit::Returning),
                limit => (awaited, limit),
            }),
            _ => None,
        }
    }
}

pub(super) type Stepped = (State, Option<Effect>);

/// How a deployment begins, or goes on: back, if it has failed before.
pub fn begin(plan: &Plan, failure: Option<String>) -> Stepped {
    match failure {
        Some(reason) => restore(plan, reason),
        None => look(),
    }
}

/// What follows. An event that means nothing in a state changes nothing.
pub fn step(plan: &Plan, state: State, event: Event) -> Stepped {
    match (state, event) {
        // Too late for an app that has its new release already.
        (State::Looking | State::Settling(_), Event::Seen(seen)) if seen.cancelled && !seen.switched => cancelled(),
        (State::Looking | State::Settling(_), Event::Seen(seen)) => decide(plan, &seen),
        (State::Settling(unsettled), Event::TimedOut(_)) => fail(unsettled.why, None),
        (State::Telling, Event::Told) => look(),
        (State::Scaling { rising, then }, Event::Requested(request)) => match then {
            Then::Wait => (State::Waiting { request, rising }, None),
            Then::GoOn => look(),
            Then::Switch => switch(),
        },
        // The new jobs are up, and stay.
        (State::Scaling { then: Then::Switch, .. }, Event::Refused(reason)) => finish(Outcome::Failed(reason)),
        (State::Waiting { .. }, Event::Cancelled) => cancelled(),
        (State::Waiting { request, rising }, event) => waiting(plan, request, rising, event),
        (State::Switching, Event::Switched) => finish(Outcome::Complete),
        (State::Switching, Event::Cancelled) => cancelled(),
        (State::Saving, Event::Saved(reason)) => restore(plan, reason),
        (State::Restoring { reason, .. }, Event::Requested(request)) => {
            (State::Restoring { reason, request: Some(request) }, None)
        }
        (State::Restoring { reason, request }, event) => restoring(reason, request, &event),
        (State::Returning { reason, way }, event) => database_rollback::step(plan, reason, *way, event),
        (State::Stranded { reason }, Event::Seen(seen)) => database_rollback::stranded(reason, &seen),
        (State::Removing { reason }, Event::Removed) => finish(Outcome::Failed(reason)),
        (State::Removing { reason }, Event::Refused(also)) => {
            finish(Outcome::Failed(format!("{reason}\nthe new release's formation stays: {also}")))
        }
        (State::Finishing, Event::Finished) => (State::Over, None),
        (
            State::Looking | State::Scaling { .. } | State::Telling | State::Settling(_) | State::Switching,
            Event::Refused(reason),
        ) => fail(reason, None),
        (state, _) => (state, None),
    }
}

fn decide(plan: &Plan, seen: &ObservedState) -> Stepped {
    match next(plan, seen) {
        Next::Await { release, request } => (State::Waiting { request, rising: release == Release::New }, None),
        Next::Scale { change, rising, then } => (State::Scaling { rising, then }, Some(Effect::Scale(change))),
        Next::Leave(peer) => (State::Telling, Some(Effect::Leave(peer))),
        Next::Try => (State::Telling, Some(Effect::Try)),
        Next::Settle(unsettled) => (State::Settling(unsettled), None),
        Next::Done => switch(),
    }
}

fn waiting(plan: &Plan, request: String, rising: bool, event: Event) -> Stepped {
    match event {
        Event::Ended { request: ended, fulfilled } if ended == request => {
            if fulfilled {
                look()
            } else {
                fail("scale request cancelled".into(), None)
            }
        }
        // A database's peer may have to wait until the one before gives its volume back.
        Event::Stuck { request: stuck, reason } if rising && stuck == request && plan.database.is_none() => {
            fail(reason, None)
        }
        Event::Down(down) if rising && down.release == Release::New && down.restarts >= RESTARTS => {
            let error = down.error.as_deref().unwrap_or("got down job event");
            fail(format!("{} job failed to start: {error}", down.kind), Some(down))
        }
        // Whatever keeps jobs of the old release from their end: those of the new one run.
        Event::TimedOut(_) if !rising && plan.database.is_none() => look(),
        Event::TimedOut(seconds) => {
            fail(format!("timed out waiting for scale to complete (waited {seconds} seconds)"), None)
        }
        _ => (State::Waiting { request, rising }, None),
    }
}

fn restoring(reason: String, request: Option<String>, event: &Event) -> Stepped {
    let goes_on = match event {
        // Whether old jobs are back or not: the new ones are of no use.
        Event::Ended { request: ended, .. } => request.as_ref() == Some(ended),
        Event::TimedOut(_) | Event::Refused(_) => true,
        _ => false,
    };
    if goes_on {
        return (State::Removing { reason }, Some(Effect::Remove));
    }
    (State::Restoring { reason, request }, None)
}

fn look() -> Stepped {
    (State::Looking, Some(Effect::Look))
}

fn switch() -> Stepped {
    (State::Switching, Some(Effect::Switch))
}

fn cancelled() -> Stepped {
    fail("deployment cancelled".into(), None)
}

fn fail(reason: String, culprit: Option<Down>) -> Stepped {
    (State::Saving, Some(Effect::Save { reason, culprit }))
}

/// The old release gets its jobs back, as they were when the deployment was ordered.
fn restore(plan: &Plan, reason: String) -> Stepped {
    if plan.same_release {
        return finish(Outcome::Failed(reason));
    }
    if plan.database.is_some() {
        return database_rollback::begin(reason);
    }
    let counts: Processes = plan.counts.clone();
    if counts.is_empty() {
        return (State::Removing { reason }, Some(Effect::Remove));
    }
    let change = Change { release: Release::Old, counts, tags: None };
    (State::Restoring { reason, request: None }, Some(Effect::Scale(change)))
}

pub(super) fn finish(outcome: Outcome) -> Stepped {
    (State::Finishing, Some(Effect::Finish(outcome)))
}
