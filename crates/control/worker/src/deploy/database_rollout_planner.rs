//! Chooses the next step in replacing the peers of a replicated database. Pure, like `rollout_planner`.
//!
//! One peer at a time leaves its cluster, its job stops, and a job of the new release takes over its volume. So no data
//! is copied and the cluster never grows. The asyncs go first, then the sync, then the primary. No peer leaves until
//! all others have caught up. Each step depends only on the registered peers and the formations, so any worker can
//! resume, and a rollback uses the same steps.

use flynn_types::sirenia::Role;

use super::rollout_planner::{AfterScale, NextStep, ObservedState, Plan, Release, goal, scale};

/// The database of an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    /// The process type of its peers.
    pub kind: String,
    /// Their service in discovery.
    pub service: String,
}

/// How much of the cluster's data a peer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// A standby has caught up, according to its upstream. A primary accepts writes.
    Complete,
    Behind,
    /// The peer is copying all data, which takes longer the larger the database is.
    Copying,
}

/// A registered peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The address of its database server.
    pub addr: String,
    /// `None` if it runs neither the old nor the new release.
    pub release: Option<Release>,
    pub role: Role,
    pub data: Replication,
}

/// The observed state of a database cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peers {
    /// The registered peers in order: primary, sync, asyncs in replication order, others.
    pub list: Vec<Peer>,
    /// Why the cluster is frozen. `None` for a singleton, whose permanent freeze does not block a deployment.
    pub frozen: Option<String>,
    /// Discovery holds a cluster state.
    pub has_state: bool,
}

/// Why no peer may leave yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotReady {
    /// The error text for clients.
    pub reason: String,
    /// A peer is copying all data, so the longer timeout applies.
    pub copying: bool,
}

impl NotReady {
    fn unhealthy(reason: &str) -> Self {
        Self { reason: format!("sirenia cluster in unhealthy state ({reason})"), copying: false }
    }
}

impl Peers {
    fn with_role(&self, role: Role) -> impl DoubleEndedIterator<Item = &Peer> {
        self.list.iter().filter(move |peer| peer.role == role)
    }

    fn count_of(&self, release: Release) -> i64 {
        let ours = self.list.iter().filter(|peer| peer.release == Some(release));
        i64::try_from(ours.count()).unwrap_or(i64::MAX)
    }

    /// Fails unless the primary and its sync acknowledge commits.
    fn check_writable(&self) -> Result<(), NotReady> {
        if !self.has_state {
            return Err(NotReady { reason: "missing sirenia cluster state".into(), copying: false });
        }
        if let Some(reason) = &self.frozen {
            return Err(NotReady::unhealthy(&format!("is frozen: {reason}")));
        }
        for (role, missing) in [(Role::Primary, "has no primary"), (Role::Sync, "has no sync")] {
            self.check_caught_up(self.with_role(role).next().ok_or_else(|| NotReady::unhealthy(missing))?)?;
        }
        Ok(())
    }

    /// Fails unless any one of the `total` peers can leave safely.
    fn check_settled(&self, total: i64) -> Result<(), NotReady> {
        self.check_writable()?;
        if let Some(peer) = self.list.iter().find(|peer| peer.release.is_none()) {
            let reason = format!("sirenia cluster in unexpected state: {} is of another release", peer.addr);
            return Err(NotReady { reason, copying: false });
        }
        self.with_role(Role::Async).try_for_each(|peer| self.check_caught_up(peer))?;
        match i64::try_from(self.with_role(Role::Async).count()).unwrap_or(i64::MAX) {
            0 => Err(NotReady::unhealthy("has no asyncs")),
            asyncs if asyncs < total - 2 => Err(NotReady::unhealthy("too few asyncs")),
            _ => Ok(()),
        }
    }

    fn check_caught_up(&self, peer: &Peer) -> Result<(), NotReady> {
        let problem = match (peer.data, peer.role) {
            (Replication::Complete, _) => return Ok(()),
            (_, Role::Primary) => "takes no writes",
            _ => "has not caught up",
        };
        let copying = peer.data == Replication::Copying;
        Err(NotReady { copying, ..NotReady::unhealthy(&format!("{} {} {problem}", peer.role, peer.addr)) })
    }
}

/// Returns the next step, or `None` once all peers run the new release and have caught up.
pub(super) fn next(plan: &Plan, database: &Database, observed: &ObservedState) -> Option<NextStep> {
    let kind = &database.kind;
    let total = goal(plan, kind);
    if total == 0 {
        return None; // the database is scaled to zero
    }
    if total == 1 { replace_singleton(plan, kind, observed) } else { replace_next_peer(plan, kind, observed, total) }
}

/// Replaces a singleton. It may be the controller's own database, and no job can be requested while that is down. So
/// the new job is requested first and waits for the volume.
fn replace_singleton(plan: &Plan, kind: &str, observed: &ObservedState) -> Option<NextStep> {
    let (old, new) = (observed.old.count(kind), observed.new.count(kind));
    if old > 0 && new == 0 && !observed.preflight_passed && !plan.is_rollback {
        return Some(NextStep::Preflight);
    }
    if new != 1 {
        let then = if old > 0 { AfterScale::Continue } else { AfterScale::Wait };
        return Some(scale_peers(plan, kind, observed, Release::New, 1, then));
    }
    if old > 0 {
        return Some(scale_peers(plan, kind, observed, Release::Old, 0, AfterScale::Continue));
    }
    if plan.is_rollback && observed.new.pending.is_none() {
        return None;
    }
    observed.pending().or_else(|| {
        let writes = |peer: &&Peer| peer.release == Some(Release::New) && peer.data == Replication::Complete;
        let primary = observed.peers.with_role(Role::Primary).find(writes);
        primary.is_none().then(|| NextStep::Settle(NotReady::unhealthy("the new primary does not take writes")))
    })
}

fn replace_next_peer(plan: &Plan, kind: &str, observed: &ObservedState, total: i64) -> Option<NextStep> {
    let (old, new) = (observed.old.count(kind), observed.new.count(kind));
    let peers = &observed.peers;
    // A peer has left the cluster, and its job has yet to be stopped.
    let has_left = peers.count_of(Release::Old) < old;
    match observed.pending() {
        // In a rollback, the pending request may be the failed one that was to start this job.
        Some(NextStep::Await { release: Release::Old, .. }) if plan.is_rollback && has_left => {}
        Some(wait) => return Some(wait),
        None => {}
    }
    // A rollback does not wait for health: the database may have been unhealthy before the deployment.
    if plan.is_rollback && old == 0 && new == total {
        return None;
    }
    // A volume is free: start its peer before anything else.
    if old + new < total {
        return Some(scale_peers(plan, kind, observed, Release::New, new + 1, AfterScale::Wait));
    }
    if let Err(reason) = peers.check_writable() {
        return Some(NextStep::Settle(reason));
    }
    if has_left {
        return Some(scale_peers(plan, kind, observed, Release::Old, old - 1, AfterScale::Wait));
    }
    // This peer had already left when the rollback started. Stop its job, so that the next step restarts it.
    if plan.is_rollback && peers.count_of(Release::New) < new {
        return Some(scale_peers(plan, kind, observed, Release::New, new - 1, AfterScale::Wait));
    }
    if let Err(reason) = peers.check_settled(total) {
        return Some(NextStep::Settle(reason));
    }
    let is_old = |peer: &&Peer| peer.release == Some(Release::Old);
    let asyncs = peers.with_role(Role::Async).rev().find(is_old);
    let leaves =
        asyncs.or_else(|| [Role::Sync, Role::Primary].into_iter().find_map(|role| peers.with_role(role).find(is_old)));
    leaves.map(|peer| NextStep::Leave(peer.addr.clone()))
}

fn scale_peers(
    plan: &Plan,
    kind: &str,
    observed: &ObservedState,
    release: Release,
    count: i64,
    then: AfterScale,
) -> NextStep {
    let scales_up = release == Release::New && count > observed.new.count(kind);
    match scale(plan, observed, release, [(kind.to_owned(), count)].into(), scales_up) {
        NextStep::Scale { change, scales_up, .. } => NextStep::Scale { change, scales_up, then },
        other => other,
    }
}
