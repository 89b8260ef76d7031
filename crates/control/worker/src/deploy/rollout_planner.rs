//! What is to be done next, given what runs. Nothing of it is remembered: whoever takes up a deployment finds the same.

use std::collections::BTreeSet;

use flynn_types::controller::{Processes, Tags};

use super::peers::{self, Database, Peers, Unsettled};

/// Which of two releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    Old,
    New,
}

impl Release {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Old => Self::New,
            Self::New => Self::Old,
        }
    }
}

/// How jobs are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollout {
    /// All new ones, then all old ones away.
    AllAtOnce,
    /// Up to `batch` at a time, type by type in the order of names.
    Stepwise { first: Release, batch: i64 },
}

/// What a deployment is to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub rollout: Rollout,
    /// Its peers are replaced first, in a way of their own.
    pub database: Option<Database>,
    /// Types that the scheduler replaces one host at a time: omni types with volumes in both releases.
    pub rolling: BTreeSet<String>,
    /// It is the way back of another plan: what runs may be less than well.
    pub returns: bool,
    /// Number of jobs by type, as they ran when the deployment was ordered.
    pub counts: Processes,
    /// Types of the new release: what it does not have is only stopped, what only it has is not started.
    pub types: BTreeSet<String>,
    /// For the new release's formation.
    pub tags: Tags,
    /// Both releases are the same one: nothing is to be replaced.
    pub same_release: bool,
}

/// A release's formation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Formation {
    pub exists: bool,
    pub counts: Processes,
    /// A change of it that the deployment has to wait for.
    pub pending: Option<String>,
}

impl Formation {
    pub(super) fn count(&self, kind: &str) -> i64 {
        self.counts.get(kind).copied().unwrap_or_default()
    }
}

/// What is there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedState {
    pub old: Formation,
    pub new: Formation,
    /// The app has the new release.
    pub switched: bool,
    /// Somebody wants the deployment to end.
    pub cancelled: bool,
    /// Of the plan's database.
    pub peers: Peers,
    /// The new release of a single database has shown that it starts.
    pub tried: bool,
}

impl ObservedState {
    /// The wait for a change that was asked for, if there is one.
    pub(super) fn pending(&self) -> Option<Next> {
        let of = |release, formation: &Formation| {
            formation.pending.as_ref().map(|request| Next::Await { release, request: request.clone() })
        };
        of(Release::New, &self.new).or_else(|| of(Release::Old, &self.old))
    }
}

/// A change of a formation. Types that are not named stay as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub release: Release,
    pub counts: Processes,
    pub tags: Option<Tags>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// A change that was asked for is under way.
    Await {
        release: Release,
        request: String,
    },
    Scale {
        change: Change,
        rising: bool,
        then: Then,
    },
    /// Have a peer of the database leave its cluster; by its address.
    Leave(String),
    /// Have the new release of a single database show that it starts.
    Try,
    /// The database's peers do something that must be over first.
    Settle(Unsettled),
    Done,
}

/// What follows when a change of a formation is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// Nothing until it is fulfilled.
    Wait,
    /// The next step, without which it may never be fulfilled.
    GoOn,
    /// The end: it will be fulfilled some time.
    Switch,
}

/// The next step.
pub fn next(plan: &Plan, seen: &ObservedState) -> Next {
    if plan.same_release {
        return Next::Done;
    }
    if let Some(step) = plan.database.as_ref().and_then(|database| peers::next(plan, database, seen)) {
        return step;
    }
    if let Some(step) = begin_rolling(plan, seen) {
        return step;
    }
    // All at once does not wait for the end of old jobs, whoever goes on with it.
    let goes_on =
        |wait: &Next| plan.rollout == Rollout::AllAtOnce && matches!(wait, Next::Await { release: Release::Old, .. });
    if let Some(wait) = seen.pending().filter(|wait| !goes_on(wait)) {
        return wait;
    }
    match plan.rollout {
        Rollout::AllAtOnce => all_at_once(plan, seen),
        Rollout::Stepwise { first, batch } => stepwise(plan, seen, first, batch.max(1)),
    }
}

/// How many jobs of a type the new release shall have.
pub(super) fn goal(plan: &Plan, kind: &str) -> i64 {
    if plan.types.contains(kind) { plan.counts.get(kind).copied().unwrap_or_default() } else { 0 }
}

/// Orders the replacement of [`Plan::rolling`]. Neither request can be fulfilled without the other. The new release comes
/// first: without it, the scheduler would stop all old jobs at once.
fn begin_rolling(plan: &Plan, seen: &ObservedState) -> Option<Next> {
    let goals = || plan.rolling.iter().map(|kind| (kind.clone(), goal(plan, kind))).filter(|(_, goal)| *goal > 0);
    let (release, counts) = if goals().any(|(kind, goal)| seen.new.count(&kind) != goal) {
        (Release::New, goals().collect())
    } else if goals().any(|(kind, _)| seen.old.count(&kind) > 0) {
        (Release::Old, goals().map(|(kind, _)| (kind, 0)).collect())
    } else {
        return None;
    };
    Some(Next::Scale { change: change(plan, seen, release, counts), rising: release == Release::New, then: Then::GoOn })
}

fn all_at_once(plan: &Plan, seen: &ObservedState) -> Next {
    let goals = plan.types.iter().map(|kind| (kind.clone(), goal(plan, kind)));
    let missing = goals.filter(|(kind, goal)| seen.new.count(kind) != *goal);
    let counts: Processes = missing.collect();
    if counts.is_empty() {
        return stop_old(seen, Then::Switch);
    }
    let rising = counts.iter().any(|(kind, count)| *count > seen.new.count(kind));
    scale(plan, seen, Release::New, counts, rising)
}

/// What is left of the old release: also types that were scaled up meanwhile.
fn stop_old(seen: &ObservedState, then: Then) -> Next {
    let running = seen.old.counts.iter().filter(|(_, count)| **count > 0);
    let counts: Processes = running.map(|(kind, _)| (kind.clone(), 0)).collect();
    if counts.is_empty() {
        return Next::Done;
    }
    Next::Scale { change: Change { release: Release::Old, counts, tags: None }, rising: false, then }
}

fn stepwise(plan: &Plan, seen: &ObservedState, first: Release, batch: i64) -> Next {
    for (kind, total) in &plan.counts {
        let (old, new) = (seen.old.count(kind), seen.new.count(kind));
        if let Some((release, count)) = of_type(first, batch, (*total, goal(plan, kind)), (old, new)) {
            let rising = release == Release::New && count > new;
            return scale(plan, seen, release, [(kind.clone(), count)].into(), rising);
        }
    }
    stop_old(seen, Then::Wait)
}

/// The next count of a type, of which `total` ran and `goal` shall run of the new release.
fn of_type(first: Release, batch: i64, (total, goal): (i64, i64), (old, new): (i64, i64)) -> Option<(Release, i64)> {
    let fewer = || (old > 0).then(|| (Release::Old, (old - batch).max(0)));
    if new > goal {
        return Some((Release::New, goal));
    }
    if goal == 0 || new == goal {
        return fewer();
    }
    let more = Some((Release::New, (new + batch).min(goal)));
    match first {
        Release::New if old > total - new => Some((Release::Old, total - new)),
        Release::Old if old > 0 && old + new >= total => fewer(),
        _ => more,
    }
}

pub(super) fn scale(plan: &Plan, seen: &ObservedState, release: Release, mut counts: Processes, rising: bool) -> Next {
    if rising && plan.database.is_none() {
        // The scheduler waits for the types that a request names: those that were started before have to run still.
        for (kind, count) in &seen.new.counts {
            counts.entry(kind.clone()).or_insert(*count);
        }
    }
    Next::Scale { change: change(plan, seen, release, counts), rising, then: Then::Wait }
}

/// The first change of the new release's formation gives it its tags.
fn change(plan: &Plan, seen: &ObservedState, release: Release, counts: Processes) -> Change {
    let is_made = release == Release::New && !seen.new.exists;
    let tags = is_made.then(|| {
        let known = plan.tags.iter().filter(|(kind, _)| plan.types.contains(*kind));
        known.map(|(kind, tags)| (kind.clone(), tags.clone())).collect::<Tags>()
    });
    let tags = tags.filter(|tags| !tags.is_empty());
    Change { release, counts, tags }
}
