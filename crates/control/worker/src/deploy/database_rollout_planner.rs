//! How the peers of a replicated database are replaced. Pure, like all of `next`.
//!
//! One peer at a time leaves its cluster, its job ends, and a job of the new release takes over its volume: the same data
//! under the new release, so that nothing is copied and the cluster is never larger than it was. Asyncs go first, then the
//! sync, then the primary, and nobody leaves before all others have everything. What is done next follows from who is
//! registered and what formations say, so that any worker goes on with it, and the way back is the same way.

use flynn_types::sirenia::Role;

use super::next::{Next, ObservedState, Plan, Release, Then, goal, scale};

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
pub enum Data {
    /// Everything, as the peer before it says. Of the primary: it takes writes.
    Complete,
    Behind,
    /// It is getting a copy, which takes as long as there is data.
    Copying,
}

/// A registered peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Where its database is.
    pub addr: String,
    /// `None` for a release that the deployment knows nothing of.
    pub release: Option<Release>,
    pub role: Role,
    pub data: Data,
}

/// What is seen of a database's cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peers {
    /// Registered ones, in the order of roles: primary, sync, asyncs as they follow each other, others.
    pub list: Vec<Peer>,
    /// Why nothing changes in it by itself. A single peer's always is, and that is no obstacle.
    pub frozen: Option<String>,
    /// There is a state that says who does what.
    pub has_state: bool,
}

/// Why no peer may leave yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsettled {
    /// As clients know it.
    pub why: String,
    /// A copy is under way: more patience.
    pub copying: bool,
}

impl Unsettled {
    fn health(why: &str) -> Self {
        Self { why: format!("sirenia cluster in unhealthy state ({why})"), copying: false }
    }
}

impl Peers {
    fn with(&self, role: Role) -> impl DoubleEndedIterator<Item = &Peer> {
        self.list.iter().filter(move |peer| peer.role == role)
    }

    fn of(&self, release: Release) -> i64 {
        let ours = self.list.iter().filter(|peer| peer.release == Some(release));
        i64::try_from(ours.count()).unwrap_or(i64::MAX)
    }

    /// Whether commits are acknowledged, by the primary and by its sync.
    fn writes(&self) -> Result<(), Unsettled> {
        if !self.has_state {
            return Err(Unsettled { why: "missing sirenia cluster state".into(), copying: false });
        }
        if let Some(reason) = &self.frozen {
            return Err(Unsettled::health(&format!("is frozen: {reason}")));
        }
        for (role, missing) in [(Role::Primary, "has no primary"), (Role::Sync, "has no sync")] {
            self.has_all(self.with(role).next().ok_or_else(|| Unsettled::health(missing))?)?;
        }
        Ok(())
    }

    /// Whether any one of this many peers may leave, and nobody misses it.
    fn settled(&self, total: i64) -> Result<(), Unsettled> {
        self.writes()?;
        if let Some(peer) = self.list.iter().find(|peer| peer.release.is_none()) {
            let why = format!("sirenia cluster in unexpected state: {} is of another release", peer.addr);
            return Err(Unsettled { why, copying: false });
        }
        self.with(Role::Async).try_for_each(|peer| self.has_all(peer))?;
        match i64::try_from(self.with(Role::Async).count()).unwrap_or(i64::MAX) {
            0 => Err(Unsettled::health("has no asyncs")),
            asyncs if asyncs < total - 2 => Err(Unsettled::health("too few asyncs")),
            _ => Ok(()),
        }
    }

    fn has_all(&self, peer: &Peer) -> Result<(), Unsettled> {
        let lacks = match (peer.data, peer.role) {
            (Data::Complete, _) => return Ok(()),
            (_, Role::Primary) => "takes no writes",
            _ => "has not everything",
        };
        let copying = peer.data == Data::Copying;
        Err(Unsettled { copying, ..Unsettled::health(&format!("{} {} {lacks}", peer.role, peer.addr)) })
    }
}

/// The next step with the database, `None` once all of its peers are of the new release and have everything.
pub(super) fn next(plan: &Plan, database: &Database, seen: &ObservedState) -> Option<Next> {
    let kind = &database.kind;
    let total = goal(plan, kind);
    if total == 0 {
        return None; // it does not run: there is nothing to keep
    }
    let (old, new) = (seen.old.count(kind), seen.new.count(kind));
    if total == 1 { alone(plan, kind, seen, (old, new)) } else { rolling(plan, kind, seen, total, (old, new)) }
}

/// A single peer. The controller's own database may be what goes away here: so the job that comes is ordered first, and
/// waits for the volume; nobody could order it later.
fn alone(plan: &Plan, kind: &str, seen: &ObservedState, (old, new): (i64, i64)) -> Option<Next> {
    if old > 0 && new == 0 && !seen.tried && !plan.returns {
        return Some(Next::Try);
    }
    if new != 1 {
        let then = if old > 0 { Then::GoOn } else { Then::Wait };
        return Some(one(plan, kind, seen, (Release::New, new, 1), then));
    }
    if old > 0 {
        return Some(one(plan, kind, seen, (Release::Old, old, 0), Then::GoOn));
    }
    if plan.returns && seen.new.pending.is_none() {
        return None;
    }
    seen.pending().or_else(|| {
        let writes = |peer: &&Peer| peer.release == Some(Release::New) && peer.data == Data::Complete;
        let primary = seen.peers.with(Role::Primary).find(writes);
        primary.is_none().then(|| Next::Settle(Unsettled::health("the new primary does not take writes")))
    })
}

fn rolling(plan: &Plan, kind: &str, seen: &ObservedState, total: i64, (old, new): (i64, i64)) -> Option<Next> {
    let peers = &seen.peers;
    // One has left, and its job waits for its end.
    let has_left = peers.of(Release::Old) < old;
    match seen.pending() {
        // On the way back it may be the very request that is given up: that this job starts.
        Some(Next::Await { release: Release::Old, .. }) if plan.returns && has_left => {}
        Some(wait) => return Some(wait),
        None => {}
    }
    // On the way back nobody waits for a database that may have been ill before.
    if plan.returns && old == 0 && new == total {
        return None;
    }
    // A volume is free: its peer comes back first of all.
    if old + new < total {
        return Some(one(plan, kind, seen, (Release::New, new, new + 1), Then::Wait));
    }
    if let Err(why) = peers.writes() {
        return Some(Next::Settle(why));
    }
    if has_left {
        return Some(one(plan, kind, seen, (Release::Old, old, old - 1), Then::Wait));
    }
    // It had left when the deployment turned back, and comes again.
    if plan.returns && peers.of(Release::New) < new {
        return Some(one(plan, kind, seen, (Release::New, new, new - 1), Then::Wait));
    }
    if let Err(why) = peers.settled(total) {
        return Some(Next::Settle(why));
    }
    let is_old = |peer: &&Peer| peer.release == Some(Release::Old);
    let asyncs = peers.with(Role::Async).rev().find(is_old);
    let leaves =
        asyncs.or_else(|| [Role::Sync, Role::Primary].into_iter().find_map(|role| peers.with(role).find(is_old)));
    leaves.map(|peer| Next::Leave(peer.addr.clone()))
}

fn one(
    plan: &Plan,
    kind: &str,
    seen: &ObservedState,
    (release, before, count): (Release, i64, i64),
    then: Then,
) -> Next {
    let rising = release == Release::New && count > before;
    match scale(plan, seen, release, [(kind.to_owned(), count)].into(), rising) {
        Next::Scale { change, rising, .. } => Next::Scale { change, rising, then },
        other => other,
    }
}
