//! Acts while this daemon leads. It keeps nothing in memory that another host would need to continue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_cluster_client::Leadership;
use flynn_types::discoverd::HOST_SERVICE;
use flynn_types::error::with_causes;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::plan::{self, Action, Move, Step};
use crate::presence::Presence;
use crate::{Lifecycle, LifecycleError, Outcome, Progress, Roster};

const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);
/// Between two looks at a cluster in which a step waits.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A cluster at rest is looked at this often after a change of its hosts, while databases and networks settle.
const SETTLE_INTERVAL: Duration = Duration::from_secs(3);
const SETTLE_PASSES: u32 = 10;
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// Drains, patches and replaces hosts while this one leads. `members` returns the host of each Raft node, or `None`
/// while there is no majority. Never returns.
pub async fn drive(
    lifecycle: Lifecycle,
    own_host: String,
    lost_after: Duration,
    members: impl Fn() -> Option<BTreeMap<u64, String>>,
) {
    let mut leadership = Leadership::new(&lifecycle.cluster.discoverd, own_host);
    loop {
        leadership.wait_until_leading().await;
        let mut driver = Driver { lifecycle: lifecycle.clone(), paused_at: BTreeMap::new() };
        tokio::select! {
            () = track_presence(&lifecycle, lost_after, &members) => {}
            () = driver.run() => {}
            () = leadership.wait_until_deposed() => {}
        }
    }
}

async fn track_presence(
    lifecycle: &Lifecycle,
    lost_after: Duration,
    members: &impl Fn() -> Option<BTreeMap<u64, String>>,
) {
    let (mut hosts, mut revisions) = (lifecycle.cluster.discoverd.watch(HOST_SERVICE), lifecycle.document().watch());
    hosts.wait_until_current().await;
    let mut roster = Roster::default();
    let mut silent_since = BTreeMap::new();
    let mut ticks = tokio::time::interval(PRESENCE_INTERVAL);
    loop {
        tokio::select! {
            _ = hosts.next() => {}
            Ok(revision) = revisions.next() => roster = revision.value,
            _ = ticks.tick() => {}
        }
        let Some(members) = members() else {
            silent_since.clear();
            continue;
        };
        let registered: BTreeSet<_> =
            hosts.view().instances.values().filter_map(|host| host.meta.get("id").cloned()).collect();
        let silent = members.values().filter(|host| !registered.contains(*host));
        silent_since =
            silent.map(|host| (host.clone(), silent_since.remove(host).unwrap_or_else(Instant::now))).collect();
        let silence = silent_since.iter().map(|(host, since)| (host.clone(), since.elapsed())).collect();
        let presence = Presence { members, registered, silence };
        let mut changed = roster.clone();
        presence.apply(&mut changed, lost_after);
        if changed != roster {
            info!(absent = ?changed.absences.absent, "the absent hosts change");
            if let Err(err) = lifecycle.change_roster(|roster| presence.apply(roster, lost_after)).await {
                debug!(err = with_causes(&err), "cannot record the absent hosts");
            }
        }
    }
}

struct Driver {
    lifecycle: Lifecycle,
    /// By host: when the job of its current move was stopped.
    paused_at: BTreeMap<String, Instant>,
}

impl Driver {
    async fn run(&mut self) {
        let (mut hosts, mut revisions) =
            (self.lifecycle.cluster.discoverd.watch(HOST_SERVICE), self.lifecycle.document().watch());
        let mut passes_at_rest = 0;
        let mut has_failed = false;
        loop {
            // Only the hosts themselves show that one has returned without its volumes.
            let asks_hosts = [1, SETTLE_PASSES - 1].contains(&passes_at_rest) || has_failed;
            let result = self.pass(asks_hosts).await;
            has_failed = result.is_err();
            let delay = result.unwrap_or_else(|err| {
                debug!(err = with_causes(&err), "cannot look after the hosts now");
                Some(RETRY_DELAY)
            });
            if let Some(delay) = delay {
                passes_at_rest = 0;
                tokio::time::sleep(delay).await;
                continue;
            }
            passes_at_rest += 1;
            let change = async {
                tokio::select! {
                    _ = hosts.next() => {}
                    _ = revisions.next() => {}
                }
            };
            let interval = if passes_at_rest < SETTLE_PASSES { SETTLE_INTERVAL } else { IDLE_INTERVAL };
            if tokio::time::timeout(interval, change).await.is_ok() {
                passes_at_rest = 0;
                // One pass covers all changes so far.
                while tokio::time::timeout(Duration::ZERO, hosts.next()).await.is_ok() {}
                while tokio::time::timeout(Duration::ZERO, revisions.next()).await.is_ok() {}
            }
        }
    }

    /// Carries out at most one action. Returns the delay until the next pass, or `None` if nothing is under way.
    async fn pass(&mut self, asks_hosts: bool) -> Result<Option<Duration>, LifecycleError> {
        let lifecycle = self.lifecycle.clone();
        if !asks_hosts && lifecycle.is_at_rest().await? {
            return Ok(None);
        }
        let view = lifecycle.observe().await?;
        lifecycle.release_subnets(&view.roster.absences).await?;
        let repair = plan::replace_gone(&view).inspect(|step| info!(step = step.progress.text, "a host is gone"));
        if let Some(action) = repair.and_then(|step| step.action).or_else(|| plan::abandoned_copy(&view)) {
            return lifecycle.execute(&action).await.map(|()| Some(Duration::ZERO));
        }
        let mut steps: BTreeMap<_, _> =
            view.hosts.keys().filter_map(|id| Some((id.clone(), plan::drain(&view, id)?))).collect();
        for (id, step) in &mut steps {
            self.note_pause(id, Move::current(id, &view.hosts[id]).is_some(), step);
        }
        let record = |roster: &mut Roster| {
            // A command that has cleared a failure since the observation starts over.
            let is_current = roster.drains == view.roster.drains;
            let has_ended = |id: &String| {
                view.roster.absences.is_removed(id) || view.hosts.contains_key(id) && !steps.contains_key(id)
            };
            roster.drains.retain(|id, _| !is_current || !has_ended(id));
            for (id, step) in steps.iter().filter(|_| is_current) {
                if roster.drains.get(id).is_none_or(|progress| progress.outcome != Outcome::Failed) {
                    roster.drains.insert(id.clone(), step.progress.clone());
                }
            }
        };
        lifecycle.change_roster(record).await?;
        if let Some((id, step, action)) = steps.iter().find_map(|(id, step)| Some((id, step, step.action.as_ref()?))) {
            return self.act(id, &step.progress.text, action).await.map(Some);
        }
        if let Some(patch) = view.roster.running_patch() {
            lifecycle.advance_patch(patch, &view).await?;
        }
        let waits = view.roster.running_patch().is_some()
            || steps.values().any(|step| step.progress.outcome == Outcome::Running);
        Ok(waits.then_some(POLL_INTERVAL))
    }

    async fn act(&self, host: &str, step: &str, action: &Action) -> Result<Duration, LifecycleError> {
        let Err(err) = self.lifecycle.execute(action).await else {
            // A job takes its time to stop.
            return Ok(if matches!(action, Action::StopJob { .. }) { POLL_INTERVAL } else { Duration::ZERO });
        };
        let err = with_causes(&err);
        warn!(host, step, err, "a step of the drain failed");
        // Further attempts would keep the app down.
        if matches!(action, Action::Copy(_)) {
            let failure = Progress { text: format!("{step} failed: {err}"), outcome: Outcome::Failed };
            self.lifecycle.change_roster(|roster| drop(roster.drains.insert(host.to_owned(), failure.clone()))).await?;
        }
        Ok(RETRY_DELAY)
    }

    /// Adds the length of a job's pause to the step that ends its move.
    fn note_pause(&mut self, host: &str, is_moving: bool, step: &mut Step) {
        match &step.action {
            // A cache is stopped too, but its restart is no part of a move.
            Some(Action::StopJob { .. }) if is_moving => {
                self.paused_at.entry(host.to_owned()).or_insert_with(Instant::now);
            }
            Some(Action::SetTags(change)) if change.host == host => {
                if let Some(since) = self.paused_at.remove(host) {
                    step.progress.text += &format!(", after a pause of {:.1} s", since.elapsed().as_secs_f64());
                }
            }
            _ => {}
        }
    }
}
