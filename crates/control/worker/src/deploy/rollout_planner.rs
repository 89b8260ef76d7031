//! Chooses the next step of a rollout from the observed formations. It keeps no state, so every worker chooses the
//! same.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_types::controller::{Processes, Tags};

use super::database_rollout_planner::{self, Database, NotReady, Peers};

/// One of the two releases of a deployment.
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
    /// Starts all new jobs, then stops all old ones.
    AllAtOnce,
    /// Replaces up to `batch` jobs of a type at a time.
    Stepwise { first: Release, batch: i64 },
}

/// The goal of a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub rollout: Rollout,
    /// The app's database. Its peers are replaced first, by [`database_rollout_planner`].
    pub database: Option<Database>,
    /// Types that the scheduler replaces one host at a time: omni types with volumes in both releases.
    pub rolling: BTreeSet<String>,
    /// Types whose new jobs need the volumes of the old ones, and so wait until those have stopped.
    pub exclusive: BTreeSet<String>,
    /// How long all new jobs must stay up before the last old ones stop.
    pub min_uptime: Duration,
    /// How long an old job may finish its requests before it is stopped.
    pub drain_timeout: Duration,
    /// The process types are replaced side by side, and the deployment reports its phases. The types of a system app depend on each
    /// other, such as the scheduler and the controller, and so go one after another in alphabetical order.
    pub is_user_app: bool,
    /// This plan rolls another one back, so the running jobs may be unhealthy.
    pub is_rollback: bool,
    /// The number of jobs per type when the deployment was created, or as the autoscaler has raised it since.
    pub counts: Processes,
    /// The process types of the new release. Removed types are only stopped; added types are not started.
    pub types: BTreeSet<String>,
    /// Tags for the new release's formation.
    pub tags: Tags,
    /// The old and the new release are the same, so no job is replaced.
    pub same_release: bool,
}

/// A release's formation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Formation {
    pub exists: bool,
    pub counts: Processes,
    /// The id of a scale request that the deployment must wait for.
    pub pending: Option<String>,
}

impl Formation {
    pub(super) fn count(&self, kind: &str) -> i64 {
        self.counts.get(kind).copied().unwrap_or_default()
    }
}

/// The current state of the app.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedState {
    pub old: Formation,
    pub new: Formation,
    /// The app's current release is the new one.
    pub switched: bool,
    /// A user has cancelled the deployment.
    pub cancelled: bool,
    /// The peers of the plan's database.
    pub peers: Peers,
    /// The new release of a singleton database has started once.
    pub preflight_passed: bool,
    /// The new jobs have stayed up for [`Plan::min_uptime`].
    pub has_stayed_up: bool,
}

impl ObservedState {
    /// Returns the step that waits for a pending scale request, if there is one.
    pub(super) fn pending(&self) -> Option<NextStep> {
        let of = |release, formation: &Formation| {
            formation.pending.as_ref().map(|request| NextStep::Await { release, request: request.clone() })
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
pub enum NextStep {
    /// Wait for a pending scale request.
    Await {
        release: Release,
        request: String,
    },
    Scale {
        change: Change,
        scales_up: bool,
        then: AfterScale,
    },
    /// Ask the database peer at this address to leave its cluster.
    Leave(String),
    /// Check that the new release of a singleton database starts.
    Preflight,
    /// Check that the new jobs stay up.
    CheckUptime,
    /// Wait until the database cluster is healthy.
    Settle(NotReady),
    Done,
}

/// The action that follows an accepted scale request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterScale {
    /// Wait until the request completes.
    Wait,
    /// Take the next step at once, because the request may depend on it.
    Continue,
    /// Switch the app's release without waiting for the request.
    Switch,
}

/// Returns the next step of the rollout.
pub fn next(plan: &Plan, observed: &ObservedState) -> NextStep {
    if plan.same_release {
        return NextStep::Done;
    }
    if let Some(step) =
        plan.database.as_ref().and_then(|database| database_rollout_planner::next(plan, database, observed))
    {
        return step;
    }
    if let Some(step) = start_rolling(plan, observed).or_else(|| free_volumes(plan, observed)) {
        return step;
    }
    // All-at-once never waits for old jobs to stop, even if another worker resumes it.
    let can_skip = |wait: &NextStep| {
        plan.rollout == Rollout::AllAtOnce && matches!(wait, NextStep::Await { release: Release::Old, .. })
    };
    if let Some(wait) = observed.pending().filter(|wait| !can_skip(wait)) {
        return wait;
    }
    match plan.rollout {
        Rollout::AllAtOnce => all_at_once(plan, observed),
        Rollout::Stepwise { first, batch } => stepwise(plan, observed, first, batch.max(1)),
    }
}

/// Returns the desired number of jobs of a type in the new release.
pub(super) fn goal(plan: &Plan, kind: &str) -> i64 {
    if plan.types.contains(kind) { plan.counts.get(kind).copied().unwrap_or_default() } else { 0 }
}

/// Orders the replacement of [`Plan::rolling`]. Neither request can be fulfilled without the other. The new release
/// comes first: without it, the scheduler would stop all old jobs at once.
fn start_rolling(plan: &Plan, observed: &ObservedState) -> Option<NextStep> {
    let goals = || plan.rolling.iter().map(|kind| (kind.clone(), goal(plan, kind))).filter(|(_, goal)| *goal > 0);
    let (release, counts) = if goals().any(|(kind, goal)| observed.new.count(&kind) != goal) {
        (Release::New, goals().collect())
    } else if goals().any(|(kind, _)| observed.old.count(&kind) > 0) {
        (Release::Old, goals().map(|(kind, _)| (kind, 0)).collect())
    } else {
        return None;
    };
    Some(NextStep::Scale {
        change: change(plan, observed, release, counts),
        scales_up: release == Release::New,
        then: AfterScale::Continue,
    })
}

/// Stops as many old jobs of [`Plan::exclusive`] as there are new jobs that wait for their volumes.
fn free_volumes(plan: &Plan, observed: &ObservedState) -> Option<NextStep> {
    let mut counts = Processes::new();
    for kind in plan.exclusive.iter().filter(|kind| observed.new.count(kind) > 0) {
        let remaining = (goal(plan, kind) - observed.new.count(kind)).max(0);
        if observed.old.count(kind) > remaining {
            counts.insert(kind.clone(), remaining);
        }
    }
    if counts.is_empty() {
        return None;
    }
    let change = Change { release: Release::Old, counts, tags: None };
    Some(NextStep::Scale { change, scales_up: false, then: AfterScale::Continue })
}

fn needs_uptime_check(plan: &Plan, observed: &ObservedState) -> bool {
    !plan.min_uptime.is_zero() && !observed.has_stayed_up && !observed.switched
}

fn all_at_once(plan: &Plan, observed: &ObservedState) -> NextStep {
    let goals = plan.types.iter().map(|kind| (kind.clone(), goal(plan, kind)));
    let missing = goals.filter(|(kind, goal)| observed.new.count(kind) != *goal);
    let counts: Processes = missing.collect();
    if counts.is_empty() {
        return stop_old(plan, observed, AfterScale::Switch);
    }
    let scales_up = counts.iter().any(|(kind, count)| *count > observed.new.count(kind));
    scale(plan, observed, Release::New, counts, scales_up)
}

/// Stops the remaining jobs of the old release, including types that were scaled up during the deployment.
fn stop_old(plan: &Plan, observed: &ObservedState, then: AfterScale) -> NextStep {
    if needs_uptime_check(plan, observed) {
        return NextStep::CheckUptime;
    }

    let running = observed.old.counts.iter().filter(|(_, count)| **count > 0);
    let counts: Processes = running.map(|(kind, _)| (kind.clone(), 0)).collect();
    if counts.is_empty() {
        return NextStep::Done;
    }
    NextStep::Scale { change: Change { release: Release::Old, counts, tags: None }, scales_up: false, then }
}

fn stepwise(plan: &Plan, observed: &ObservedState, first: Release, batch: i64) -> NextStep {
    // A request changes one release in one direction. The first type with a step chooses both, and others join if they agree.
    let mut direction = None;
    let mut counts = Processes::new();
    for (kind, total) in &plan.counts {
        let (old, new) = (observed.old.count(kind), observed.new.count(kind));
        let progress = Progress { total: *total, goal: goal(plan, kind), old, new };
        let first = if plan.exclusive.contains(kind) { Release::New } else { first };
        let Some((release, count)) = next_count(first, batch, progress) else { continue };

        // The last old jobs of every type stay until one check has covered all new jobs.
        if first == Release::New && (release, count) == (Release::Old, 0) && needs_uptime_check(plan, observed) {
            continue;
        }

        let scales_up = release == Release::New && count > new;
        if *direction.get_or_insert((release, scales_up)) == (release, scales_up) {
            counts.insert(kind.clone(), count);
        }
        if !plan.is_user_app {
            break;
        }
    }

    match direction {
        Some((release, scales_up)) => scale(plan, observed, release, counts, scales_up),
        None => stop_old(plan, observed, AfterScale::Wait),
    }
}

/// The job counts of one process type during a rollout.
#[derive(Clone, Copy)]
struct Progress {
    /// The count of both releases together.
    total: i64,
    /// The desired count of the new release.
    goal: i64,
    old: i64,
    new: i64,
}

/// Returns which release to scale next for one type, and to which count.
fn next_count(first: Release, batch: i64, progress: Progress) -> Option<(Release, i64)> {
    let Progress { total, goal, old, new } = progress;
    let fewer = || (old > 0).then(|| (Release::Old, (old - batch).max(0)));
    if new > goal {
        return Some((Release::New, goal));
    }
    if goal == 0 || new == goal {
        return fewer();
    }
    // The jobs that the autoscaler has added replace no old ones, so they all start at once.
    let missing = total - old - new;
    let more = Some((Release::New, (new + batch.max(missing)).min(goal)));
    match first {
        Release::New if old > total - new => Some((Release::Old, total - new)),
        Release::Old if old > 0 && old + new >= total => fewer(),
        _ => more,
    }
}

pub(super) fn scale(
    plan: &Plan,
    observed: &ObservedState,
    release: Release,
    mut counts: Processes,
    scales_up: bool,
) -> NextStep {
    if scales_up && plan.database.is_none() {
        // The scheduler waits only for the types that a request names. Types started earlier must still be running.
        for (kind, count) in &observed.new.counts {
            counts.entry(kind.clone()).or_insert(*count);
        }
    }
    let needs_old_volumes = scales_up && counts.keys().any(|kind| plan.exclusive.contains(kind));
    let then = if needs_old_volumes { AfterScale::Continue } else { AfterScale::Wait };
    NextStep::Scale { change: change(plan, observed, release, counts), scales_up, then }
}

/// The first change of the new release's formation gives it its tags.
fn change(plan: &Plan, observed: &ObservedState, release: Release, counts: Processes) -> Change {
    let creates_formation = release == Release::New && !observed.new.exists;
    let tags = creates_formation.then(|| {
        let applicable = plan.tags.iter().filter(|(kind, _)| plan.types.contains(*kind));
        applicable.map(|(kind, tags)| (kind.clone(), tags.clone())).collect::<Tags>()
    });
    let tags = tags.filter(|tags| !tags.is_empty());
    Change { release, counts, tags }
}
