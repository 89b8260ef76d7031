//! A deployment as a pure state machine: [`step`] takes a state and an event, and returns the next state and an effect.
//! Every effect results in an event. Without an effect, the machine waits for the scheduler or for database peers.

use flynn_types::controller::Processes;
use flynn_types::id::JobId;

use super::database_rollback;
use super::database_rollout_planner::NotReady;
use super::rollout_planner::{AfterScale, Change, NextStep, ObservedState, Plan, Release, next};

/// How often a job of the new release may restart. The scheduler usually reports the crash loop sooner.
const MAX_RESTARTS: i32 = 5;

/// A job that went down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DownJob {
    pub release: Release,
    pub kind: String,
    /// `None` if the job was never placed on a host.
    pub job: Option<JobId>,
    /// The error that its host reported.
    pub error: Option<String>,
    pub exit_status: Option<i32>,
    /// How often its predecessors went down before it.
    pub restarts: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Observed(ObservedState),
    /// The controller accepted a scale request with this id.
    Requested(String),
    /// A scale request completed, or another one replaced it.
    ScaleFinished {
        request: String,
        fulfilled: bool,
    },
    Down(DownJob),
    /// The scheduler reported why a scale request will not complete soon.
    Stuck {
        request: String,
        reason: String,
    },
    /// A wait timed out after this many seconds.
    TimedOut(u64),
    /// A user cancelled the deployment.
    Cancelled,
    /// The app's current release is now the new one.
    Switched,
    /// The failure is stored, with this full text.
    FailureSaved(String),
    /// The new release's formation is deleted.
    Removed,
    /// The peer has left, or the preflight check has passed.
    PeerActionDone,
    /// The new jobs have stayed up long enough.
    StayedUp,
    /// The effect failed permanently.
    Refused(String),
    Finished,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Read the current state.
    Observe,
    Scale(Change),
    /// Make the new release the app's current one.
    Switch,
    /// Store why the deployment failed, with details about the job that went down.
    SaveFailure {
        reason: String,
        failed_job: Option<DownJob>,
    },
    /// Delete the new release's formation.
    RemoveFormation,
    /// Ask the database peer at this address to leave its cluster.
    Leave(String),
    /// Check that the new release of a singleton database starts.
    Preflight,
    /// Watch the new jobs until they have stayed up long enough, or keep exiting.
    CheckUptime,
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
    Observing,
    Scaling {
        scales_up: bool,
        then: AfterScale,
    },
    Waiting {
        request: String,
        scales_up: bool,
    },
    /// A database peer is being asked to leave, or the preflight check is running.
    PeerAction,
    /// Polls the database's peers until the next one can leave safely.
    Settling(NotReady),
    CheckingUptime,
    Switching,
    /// Stores the failure. From here on the deployment only rolls back.
    SavingFailure,
    Restoring {
        reason: String,
        request: Option<String>,
    },
    /// Stops the new jobs that hold the volumes for which the old release's `request` waits.
    FreeingVolumes {
        reason: String,
        request: String,
    },
    /// Runs the database rollout with the releases exchanged.
    RollingBack {
        reason: String,
        inner: Box<State>,
    },
    /// The database rollback failed. Observes which jobs of the new release remain.
    RollbackFailed {
        reason: String,
    },
    Removing {
        reason: String,
    },
    Finishing,
    Finished,
}

/// Selects the timeout of a waiting state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// The app's deploy timeout.
    Step,
    /// The app's deploy timeout, for a rollback step, which cannot be cancelled.
    RollingBack,
    /// For old jobs to start again.
    Restoring,
    /// For all database peers to catch up.
    Settling,
    /// Like `Settling`, while a peer copies all data.
    Copying,
}

/// The condition that a state waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCondition<'a> {
    /// The completion of a scale request.
    Request(&'a str),
    /// A change of the database's peers, which must be polled.
    Peers,
}

impl State {
    /// Returns the condition that this state waits for, and its timeout.
    pub fn awaited(&self) -> Option<(WaitCondition<'_>, Timeout)> {
        match self {
            Self::Waiting { request, .. } => Some((WaitCondition::Request(request), Timeout::Step)),
            Self::Settling(NotReady { copying: false, .. }) => Some((WaitCondition::Peers, Timeout::Settling)),
            Self::Settling(NotReady { copying: true, .. }) => Some((WaitCondition::Peers, Timeout::Copying)),
            Self::Restoring { request: Some(request), .. } => {
                Some((WaitCondition::Request(request), Timeout::Restoring))
            }
            Self::RollingBack { inner, .. } => inner.awaited().map(|(awaited, limit)| match limit {
                Timeout::Step => (awaited, Timeout::RollingBack),
                limit => (awaited, limit),
            }),
            _ => None,
        }
    }
}

pub(super) type Transition = (State, Option<Effect>);

/// Returns the initial state. A deployment that has already failed resumes its rollback.
pub fn start(plan: &Plan, failure: Option<String>) -> Transition {
    match failure {
        Some(reason) => restore(plan, reason),
        None => observe(),
    }
}

/// Returns the next state and effect. Ignores events that do not apply to the state.
pub fn step(plan: &Plan, state: State, event: Event) -> Transition {
    match (state, event) {
        // It is too late to cancel once the app has switched to the new release.
        (State::Observing | State::Settling(_), Event::Observed(observed))
            if observed.cancelled && !observed.switched =>
        {
            cancelled()
        }
        (State::Observing | State::Settling(_), Event::Observed(observed)) => decide(plan, &observed),
        (State::Settling(unsettled), Event::TimedOut(_)) => fail(unsettled.reason, None),
        (State::PeerAction, Event::PeerActionDone) => observe(),
        (State::CheckingUptime, event) => step_checking_uptime(plan, event),
        (State::Scaling { scales_up, then }, Event::Requested(request)) => match then {
            AfterScale::Wait => (State::Waiting { request, scales_up }, None),
            AfterScale::Continue => observe(),
            AfterScale::Switch => switch(),
        },
        // The new jobs are up, so do not roll back.
        (State::Scaling { then: AfterScale::Switch, .. }, Event::Refused(reason)) => finish(Outcome::Failed(reason)),
        (State::Waiting { .. }, Event::Cancelled) => cancelled(),
        (State::Waiting { request, scales_up }, event) => step_waiting(plan, request, scales_up, event),
        (State::Switching, Event::Switched) => finish(Outcome::Complete),
        (State::Switching, Event::Cancelled) => cancelled(),
        (State::SavingFailure, Event::FailureSaved(reason)) => restore(plan, reason),
        (State::Restoring { reason, .. }, Event::Requested(request)) if !plan.exclusive.is_empty() => {
            let counts = plan.exclusive.iter().map(|kind| (kind.clone(), 0)).collect();
            (
                State::FreeingVolumes { reason, request },
                Some(Effect::Scale(Change { release: Release::New, counts, tags: None })),
            )
        }
        (State::Restoring { reason, .. }, Event::Requested(request))
        | (State::FreeingVolumes { reason, request }, Event::Requested(_) | Event::Refused(_)) => {
            (State::Restoring { reason, request: Some(request) }, None)
        }
        (State::Restoring { reason, request }, event) => step_restoring(reason, request, &event),
        (State::RollingBack { reason, inner }, event) => database_rollback::step(plan, reason, *inner, event),
        (State::RollbackFailed { reason }, Event::Observed(observed)) => {
            database_rollback::finish_incomplete(reason, &observed)
        }
        (State::Removing { reason }, Event::Removed) => finish(Outcome::Failed(reason)),
        (State::Removing { reason }, Event::Refused(cause)) => {
            finish(Outcome::Failed(format!("{reason}\ncannot delete the new release's formation: {cause}")))
        }
        (State::Finishing, Event::Finished) => (State::Finished, None),
        (
            State::Observing | State::Scaling { .. } | State::PeerAction | State::Settling(_) | State::Switching,
            Event::Refused(reason),
        ) => fail(reason, None),
        (state, _) => (state, None),
    }
}

fn decide(plan: &Plan, observed: &ObservedState) -> Transition {
    match next(plan, observed) {
        NextStep::Await { release, request } => (State::Waiting { request, scales_up: release == Release::New }, None),
        NextStep::Scale { change, scales_up, then } => {
            (State::Scaling { scales_up, then }, Some(Effect::Scale(change)))
        }
        NextStep::Leave(peer) => (State::PeerAction, Some(Effect::Leave(peer))),
        NextStep::Preflight => (State::PeerAction, Some(Effect::Preflight)),
        NextStep::Settle(unsettled) => (State::Settling(unsettled), None),
        NextStep::CheckUptime => (State::CheckingUptime, Some(Effect::CheckUptime)),
        NextStep::Done => switch(),
    }
}

fn step_waiting(plan: &Plan, request: String, scales_up: bool, event: Event) -> Transition {
    match event {
        Event::ScaleFinished { request: ended, fulfilled } if ended == request => {
            if fulfilled {
                observe()
            } else {
                fail("scale request cancelled".into(), None)
            }
        }
        // A database peer may have to wait until its predecessor releases the volume.
        Event::Stuck { request: stuck, reason } if scales_up && stuck == request && plan.database.is_none() => {
            fail(reason, None)
        }
        Event::Down(down) if scales_up && down.release == Release::New && down.restarts >= MAX_RESTARTS => {
            let error = down.error.as_deref().unwrap_or("got down job event");
            fail(format!("{} job failed to start: {error}", down.kind), Some(down))
        }
        // Old jobs that do not stop in time do not fail the deployment.
        Event::TimedOut(_) if !scales_up && plan.database.is_none() => observe(),
        Event::TimedOut(seconds) => {
            fail(format!("timed out waiting for scale to complete (waited {seconds} seconds)"), None)
        }
        _ => (State::Waiting { request, scales_up }, None),
    }
}

fn step_checking_uptime(plan: &Plan, event: Event) -> Transition {
    let seconds = plan.min_uptime.as_secs();
    match event {
        Event::StayedUp => observe(),
        Event::Cancelled => cancelled(),
        Event::Down(down) => {
            let cause = down.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            fail(format!("{} job failed to start: it did not stay up for {seconds} s{cause}", down.kind), Some(down))
        }
        _ => fail(format!("timed out waiting for the new jobs to stay up for {seconds} s"), None),
    }
}

fn step_restoring(reason: String, request: Option<String>, event: &Event) -> Transition {
    let is_done = match event {
        // Remove the new jobs whether or not the old ones have restarted.
        Event::ScaleFinished { request: ended, .. } => request.as_ref() == Some(ended),
        Event::TimedOut(_) | Event::Refused(_) => true,
        _ => false,
    };
    if is_done {
        return (State::Removing { reason }, Some(Effect::RemoveFormation));
    }
    (State::Restoring { reason, request }, None)
}

fn observe() -> Transition {
    (State::Observing, Some(Effect::Observe))
}

fn switch() -> Transition {
    (State::Switching, Some(Effect::Switch))
}

fn cancelled() -> Transition {
    fail("deployment cancelled".into(), None)
}

fn fail(reason: String, failed_job: Option<DownJob>) -> Transition {
    (State::SavingFailure, Some(Effect::SaveFailure { reason, failed_job }))
}

/// Scales the old release back to its counts at the start of the deployment.
fn restore(plan: &Plan, reason: String) -> Transition {
    if plan.same_release {
        return finish(Outcome::Failed(reason));
    }
    if plan.database.is_some() {
        return database_rollback::start(reason);
    }
    let counts: Processes = plan.counts.clone();
    if counts.is_empty() {
        return (State::Removing { reason }, Some(Effect::RemoveFormation));
    }
    let change = Change { release: Release::Old, counts, tags: None };
    (State::Restoring { reason, request: None }, Some(Effect::Scale(change)))
}

pub(super) fn finish(outcome: Outcome) -> Transition {
    (State::Finishing, Some(Effect::Finish(outcome)))
}
