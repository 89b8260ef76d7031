//! Databases whose peers are replaced: the expected order of steps, and random histories of a cluster in memory.

use flynn_types::sirenia::Role;

use super::*;
use crate::deploy::database_rollout_planner::{Database, Peer, Peers, Replication};
use crate::deploy::rollout_planner::{Formation, ObservedState};
use crate::deploy::state_machine::{DownJob, Effect, Event, Outcome, State, WaitCondition, start, step};

const HISTORIES: u64 = 3000;
/// The longest allowed write outage, in ticks.
const MAX_OUTAGE_TICKS: usize = 12;
/// A restarted peer catches up with a chance of one in this number per tick.
const CATCH_UP_ODDS: u64 = 15;
const KIND: &str = "postgres";

/// A peer: its volume, and the job that has it.
#[derive(Clone, Debug, Default)]
struct Volume {
    job: Option<Job>,
    /// How many commits it has.
    log: u64,
    /// It has caught up since it got its role.
    synced: bool,
}

#[derive(Clone, Copy, Debug)]
struct Job {
    release: Release,
    /// The creation order. The scheduler stops the newest job first.
    number: u64,
    registered: bool,
}

/// A controller, a scheduler, and peers that are their volumes.
#[derive(Clone, Debug, Default)]
struct World {
    counts: [Formation; 2],
    volumes: Vec<Volume>,
    primary: usize,
    sync: Option<usize>,
    asyncs: Vec<usize>,
    deposed: Vec<usize>,
    acknowledged: u64,
    /// The controller's own database is the one that is deployed.
    is_controller_database: bool,
    new_jobs_crash: bool,
    /// The scheduler may not know yet which peer has left.
    stale_scheduler: bool,
    /// Peers claim to have caught up as soon as they register.
    false_catch_up: bool,
    preflight_passed: bool,
    app_is_new: bool,
    cancelled: bool,
    failure: Option<String>,
    over: Option<Outcome>,
    numbers: u64,
    /// Releases of primary, sync and asyncs, each time they changed: `O,O,[O]`.
    states: Vec<String>,
    /// In ticks.
    longest_outage: usize,
}

fn index(release: Release) -> usize {
    usize::from(release == Release::New)
}

impl World {
    fn new(peers: usize) -> Self {
        let mut world = Self::default();
        let running =
            Formation { exists: true, counts: counts(&[(KIND, i64::try_from(peers).unwrap())]), pending: None };
        world.counts[0] = running;
        for number in 0..peers {
            let job = Job { release: Release::Old, number: number as u64, registered: true };
            world.volumes.push(Volume { job: Some(job), log: 0, synced: true });
        }
        world.numbers = 100;
        world.sync = (peers > 1).then_some(1);
        world.asyncs = (2..peers).collect();
        world
    }

    fn present(&self, volume: usize) -> bool {
        self.volumes[volume].job.is_some_and(|job| job.registered)
    }

    fn writes(&self) -> bool {
        let synced = |volume: usize| self.present(volume) && self.volumes[volume].synced;
        synced(self.primary) && (self.volumes.len() == 1 || self.sync.is_some_and(synced))
    }

    /// Advances the peers by one tick, following the rules of `flynn_sirenia`.
    fn tick(&mut self, rng: &mut Rng) {
        let present: Vec<bool> = (0..self.volumes.len()).map(|volume| self.present(volume)).collect();
        let first = self.asyncs.iter().position(|volume| present[*volume]);
        if !present[self.primary] {
            if let (Some(sync), Some(first)) = (self.sync.filter(|sync| present[*sync]), first) {
                assert_eq!(self.volumes[sync].log, self.acknowledged, "the sync has what was acknowledged");
                self.deposed.push(std::mem::replace(&mut self.primary, sync));
                self.sync = Some(self.asyncs.remove(first));
                self.volumes[sync].synced = true;
            }
        } else if let Some(sync) = self.sync {
            if !present[sync]
                && let Some(first) = first
            {
                self.sync = Some(self.asyncs.remove(first));
            }
            // A deposed peer rejoins as an async and copies the data again.
            for volume in self.deposed.extract_if(.., |volume| present[*volume]) {
                (self.volumes[volume].log, self.volumes[volume].synced) = (0, false);
            }
            let listed = |world: &Self, volume| {
                world.primary == volume
                    || world.sync == Some(volume)
                    || world.asyncs.contains(&volume)
                    || world.deposed.contains(&volume)
            };
            self.asyncs.retain(|volume| present[*volume]);
            let others: Vec<_> =
                (0..present.len()).filter(|volume| present[*volume] && !listed(self, *volume)).collect();
            self.asyncs.extend(others);
        }
        self.replicate(rng);
        let letter = |volume: usize| {
            self.volumes[volume].job.map_or('-', |job| if job.release == Release::Old { 'O' } else { 'N' })
        };
        let asyncs: Vec<_> = self.asyncs.iter().map(|volume| letter(*volume).to_string()).collect();
        let sync = self.sync.map_or('-', letter);
        let state = format!("{},{sync},[{}]", letter(self.primary), asyncs.join(" "));
        if self.states.last() != Some(&state) {
            self.states.push(state);
        }
    }

    fn replicate(&mut self, rng: &mut Rng) {
        if self.present(self.primary) {
            let log = self.volumes[self.primary].log;
            assert!(log >= self.acknowledged, "the primary has what was acknowledged");
            self.volumes[self.primary].synced = true;
            let chain: Vec<_> = self.sync.iter().chain(&self.asyncs).copied().collect();
            for volume in chain {
                if self.present(volume) && (self.volumes[volume].synced || rng.one_in(CATCH_UP_ODDS)) {
                    (self.volumes[volume].log, self.volumes[volume].synced) = (log, true);
                }
            }
        }
        if self.writes() {
            for volume in self.sync.into_iter().chain([self.primary]) {
                self.volumes[volume].log += 1;
            }
            self.acknowledged += 1;
        }
    }

    /// Acts as the scheduler: stops surplus jobs, then starts missing ones on free volumes.
    fn schedule(&mut self, rng: &mut Rng) {
        for release in [Release::Old, Release::New] {
            let desired = usize::try_from(self.counts[index(release)].count(KIND)).unwrap();
            while self.jobs(release).len() > desired {
                let stale_scheduler = self.stale_scheduler && rng.one_in(3);
                let missed = |volume: &usize| {
                    let job = self.volumes[*volume].job.expect("it has one");
                    (job.registered && !stale_scheduler, std::cmp::Reverse(job.number))
                };
                let stopped = self.jobs(release).into_iter().min_by_key(missed).expect("there are too many");
                self.volumes[stopped] = Volume { job: None, synced: false, ..self.volumes[stopped] };
            }
        }
        for release in [Release::Old, Release::New] {
            let desired = usize::try_from(self.counts[index(release)].count(KIND)).unwrap();
            while self.jobs(release).len() < desired {
                let Some(free) = self.volumes.iter_mut().find(|volume| volume.job.is_none()) else {
                    assert_eq!(self.volumes.len(), 1, "a peer would begin with an empty volume");
                    return; // it waits for the volume
                };
                self.numbers += 1;
                let registered = !(self.new_jobs_crash && release == Release::New);
                free.job = Some(Job { release, number: self.numbers, registered });
            }
        }
        for release in [Release::Old, Release::New] {
            let crashes = self.new_jobs_crash && release == Release::New && !self.jobs(release).is_empty();
            let desired = usize::try_from(self.counts[index(release)].count(KIND)).unwrap();
            if self.jobs(release).len() == desired && !crashes {
                self.counts[index(release)].pending = None;
            }
        }
    }

    fn jobs(&self, release: Release) -> Vec<usize> {
        let of = |volume: &usize| self.volumes[*volume].job.is_some_and(|job| job.release == release);
        (0..self.volumes.len()).filter(of).collect()
    }

    fn observe(&self) -> ObservedState {
        let listed = |volume: usize| match volume {
            _ if self.deposed.contains(&volume) => Role::Deposed,
            _ if self.primary == volume => Role::Primary,
            _ if self.sync == Some(volume) => Role::Sync,
            _ if self.asyncs.contains(&volume) => Role::Async,
            _ => Role::Unassigned,
        };
        let order = [self.primary].into_iter().chain(self.sync).chain(self.asyncs.clone());
        let others =
            (0..self.volumes.len()).filter(|volume| matches!(listed(*volume), Role::Deposed | Role::Unassigned));
        let peer = |volume: usize| {
            let release = self.volumes[volume].job.map(|job| job.release);
            let complete =
                if volume == self.primary { self.writes() } else { self.volumes[volume].synced } || self.false_catch_up;
            let data = if complete { Replication::Complete } else { Replication::Behind };
            Peer { addr: volume.to_string(), release, role: listed(volume), data }
        };
        let list = order.chain(others).filter(|volume| self.present(*volume)).map(peer).collect();
        ObservedState {
            old: self.counts[0].clone(),
            new: self.counts[1].clone(),
            switched: self.app_is_new,
            cancelled: self.cancelled,
            peers: Peers { list, frozen: None, has_state: true },
            preflight_passed: self.preflight_passed,
            has_stayed_up: false,
        }
    }

    /// The controller responds only while its database accepts writes. The database must recover without the worker.
    fn wait_for_controller(&mut self, rng: &mut Rng) {
        let mut ticks = 0;
        while self.is_controller_database && !self.writes() {
            self.schedule(rng);
            self.tick(rng);
            ticks += 1;
            assert!(ticks < 500, "the controller's database does not come back: {self:?}");
        }
        self.longest_outage = self.longest_outage.max(ticks);
    }

    fn perform(&mut self, effect: &Effect, rng: &mut Rng) -> Event {
        self.wait_for_controller(rng);
        match effect {
            Effect::Observe => Event::Observed(self.observe()),
            Effect::Scale(change) => {
                self.numbers += 1;
                let formation = &mut self.counts[index(change.release)];
                formation.exists = true;
                formation.counts.extend(change.counts.clone());
                formation.pending = Some(self.numbers.to_string());
                Event::Requested(self.numbers.to_string())
            }
            Effect::Leave(peer) => {
                let volume: usize = peer.parse().unwrap();
                if let Some(job) = &mut self.volumes[volume].job {
                    job.registered = false;
                }
                self.check_writes_resume(rng.0);
                Event::PeerActionDone
            }
            Effect::Preflight => {
                assert_eq!((self.jobs(Release::Old).len(), self.jobs(Release::New).len()), (1, 0));
                if self.new_jobs_crash {
                    return Event::Refused("it does not start".into());
                }
                self.preflight_passed = true;
                Event::PeerActionDone
            }
            Effect::CheckUptime => panic!("peers are checked through their cluster"),
            Effect::Switch => {
                self.app_is_new = true;
                Event::Switched
            }
            Effect::SaveFailure { reason, .. } => {
                Event::FailureSaved(self.failure.get_or_insert_with(|| reason.clone()).clone())
            }
            Effect::RemoveFormation => {
                assert_eq!(self.counts[1].count(KIND), 0, "peers that run are not removed");
                self.counts[1] = Formation::default();
                Event::Removed
            }
            Effect::Finish(outcome) => {
                assert_eq!(self.over.replace(outcome.clone()), None, "a deployment ends once");
                Event::Finished
            }
        }
    }

    /// Checks that writes resume soon after a peer has left, without help from the worker or the scheduler.
    fn check_writes_resume(&self, seed: u64) {
        let mut alone = self.clone();
        let mut rng = Rng(seed);
        for _ in 0..MAX_OUTAGE_TICKS {
            alone.tick(&mut rng);
        }
        assert!(alone.writes(), "writes fail without the peer that left: {self:?}");
    }
}

#[derive(Clone, Copy, Default)]
struct Faults {
    /// The worker is killed once in this many events.
    worker_killed: Option<u64>,
    cancelled: Option<u64>,
    new_jobs_crash: bool,
    stale_scheduler: bool,
    false_catch_up: bool,
    is_app_database: bool,
}

fn database(peers: usize) -> Plan {
    let database = Some(Database { kind: KIND.into(), service: KIND.into() });
    Plan { database, ..plan(ONE_BY_ONE, &[(KIND, i64::try_from(peers).unwrap())]) }
}

fn run(peers: usize, faults: Faults, rng: &mut Rng) -> World {
    let plan = database(peers);
    let mut world = World::new(peers);
    (world.is_controller_database, world.new_jobs_crash, world.stale_scheduler) =
        (!faults.is_app_database, faults.new_jobs_crash, faults.stale_scheduler);
    world.false_catch_up = faults.false_catch_up;
    let chance = |rng: &mut Rng, bound: Option<u64>| bound.is_some_and(|bound| rng.one_in(bound));
    let (mut state, mut effect) = start(&plan, None);
    let mut polls = 0;
    for _ in 0..20_000 {
        if chance(rng, faults.cancelled) {
            world.cancelled = true;
        }
        if rng.one_in(2) {
            world.schedule(rng);
        }
        world.tick(rng);
        if chance(rng, faults.worker_killed) {
            if let Some(effect) = effect.take().filter(|_| rng.one_in(2)) {
                world.perform(&effect, rng);
            }
            if world.over.is_some() {
                return world;
            }
            world.wait_for_controller(rng);
            world.preflight_passed = false;
            (state, effect) = start(&plan, world.failure.clone());
            continue;
        }
        let event = match (effect.take(), state.awaited()) {
            (Some(effect), _) => {
                polls = 0;
                world.perform(&effect, rng)
            }
            (None, Some((WaitCondition::Peers, _))) if polls > 300 => Event::TimedOut(180),
            (None, Some((WaitCondition::Peers, _))) => {
                polls += 1;
                world.perform(&Effect::Observe, rng)
            }
            (None, Some((WaitCondition::Request(request), _))) => {
                world.schedule(rng);
                let pending = world.counts.iter().any(|formation| formation.pending.as_deref() == Some(request));
                let down = DownJob {
                    release: Release::New,
                    kind: KIND.into(),
                    job: None,
                    error: None,
                    exit_status: None,
                    restarts: 5,
                };
                match pending {
                    true if faults.new_jobs_crash => Event::Down(down),
                    true => continue,
                    false => Event::ScaleFinished { request: request.to_owned(), fulfilled: true },
                }
            }
            (None, None) => panic!("the state has no effect and waits for nothing: {state:?}"),
        };
        (state, effect) = step(&plan, state, event);
        if state == State::Finished {
            return world;
        }
    }
    panic!("no end: {state:?} {world:?}");
}

fn histories(faults: Faults, check: impl Fn(usize, &World)) {
    for seed in 0..HISTORIES {
        let failed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let mut rng = Rng(seed);
            let peers = [1, 3, 4, 5][usize::try_from(rng.below(4)).unwrap()];
            check(peers, &run(peers, faults, &mut rng));
        }));
        assert!(failed.is_ok(), "the history of seed {seed} went wrong");
    }
}

fn complete(peers: usize, world: &World) {
    assert_eq!(world.over, Some(Outcome::Complete), "{world:?}");
    assert!(world.app_is_new && world.writes() && world.deposed.is_empty());
    assert_eq!((world.jobs(Release::New).len(), world.volumes.len()), (peers, peers));
}

fn rolled_back(peers: usize, world: &World) {
    let Some(Outcome::Failed(reason)) = &world.over else { panic!("{world:?}") };
    assert!(!reason.contains('\n'), "it came back whole: {reason}");
    assert!(!world.app_is_new && world.counts[1] == Formation::default());
    assert_eq!((world.jobs(Release::Old).len(), world.volumes.len()), (peers, peers));
}

/// States may be skipped, and asyncs be fewer for a while, but the order stays.
#[test]
fn asyncs_are_replaced_first_and_the_primary_last() {
    let three = ["O,O,[O]", "O,O,[N]", "O,N,[N]", "N,N,[N]"];
    let five = ["O,O,[O O O]", "O,O,[O O N]", "O,O,[O N N]", "O,O,[N N N]", "O,N,[N N N]", "N,N,[N N N]"];
    for seed in 0..100 {
        for (peers, expected) in [(3, &three[..]), (5, &five[..])] {
            let world = run(peers, Faults::default(), &mut Rng(seed));
            complete(peers, &world);
            let whole = expected[0].len();
            let states: Vec<_> =
                world.states.iter().filter(|state| state.len() == whole && !state.contains('-')).collect();
            assert_eq!(states, expected, "all: {:?}", world.states);
        }
    }
}

#[test]
fn no_commit_is_lost_and_no_outage_is_long_whenever_the_worker_is_killed() {
    for faults in [Faults::default(), Faults { worker_killed: Some(4), ..Faults::default() }] {
        histories(faults, |peers, world| {
            complete(peers, world);
            assert!(world.longest_outage <= MAX_OUTAGE_TICKS, "{} moments", world.longest_outage);
        });
    }
}

/// Outages are short only because no peer leaves until all others have caught up.
#[test]
fn the_simulation_notices_peers_that_leave_too_early() {
    let faults = Faults { false_catch_up: true, ..Faults::default() };
    let fails = |seed| std::panic::catch_unwind(|| run(3, faults, &mut Rng(seed))).is_err();
    assert!((0..100).any(fails));
}

#[test]
fn a_scheduler_that_stops_the_wrong_peer_loses_nothing() {
    histories(Faults { stale_scheduler: true, worker_killed: Some(10), ..Faults::default() }, complete);
}

#[test]
fn a_release_that_does_not_come_up_goes_and_the_old_one_has_its_volume_back() {
    let faults = Faults { new_jobs_crash: true, is_app_database: true, ..Faults::default() };
    for faults in [faults, Faults { worker_killed: Some(30), ..faults }] {
        histories(faults, rolled_back);
    }
}

#[test]
fn a_cancelled_deployment_of_a_database_ends_complete_or_as_it_began() {
    histories(
        Faults { cancelled: Some(15), worker_killed: Some(15), ..Faults::default() },
        |peers, world| match &world.over {
            Some(Outcome::Complete) => complete(peers, world),
            _ => rolled_back(peers, world),
        },
    );
}

#[test]
fn an_unhealthy_cluster_is_reported_and_not_changed() {
    let plan = database(3);
    let world = World::new(3);
    let why = |change: &dyn Fn(&mut ObservedState)| {
        let mut observed = world.observe();
        change(&mut observed);
        let (state, effect) = step(&plan, State::Observing, Event::Observed(observed));
        assert_eq!(effect, None, "{state:?}");
        match step(&plan, state, Event::TimedOut(180)) {
            (State::SavingFailure, Some(Effect::SaveFailure { reason, .. })) => reason,
            other => panic!("{other:?}"),
        }
    };
    let unhealthy = |why: &str| format!("sirenia cluster in unhealthy state ({why})");
    assert_eq!(why(&|observed| observed.peers = Peers::default()), "missing sirenia cluster state");
    assert_eq!(why(&|observed| observed.peers.list[2].role = Role::Unassigned), unhealthy("has no asyncs"));
    assert_eq!(why(&|observed| observed.peers.frozen = Some("by me".into())), unhealthy("is frozen: by me"));
    assert_eq!(
        why(&|observed| observed.peers.list[0].data = Replication::Behind),
        unhealthy("primary 0 takes no writes")
    );
    assert_eq!(
        why(&|observed| observed.peers.list[1].data = Replication::Behind),
        unhealthy("sync 1 has not caught up")
    );
    assert_eq!(
        why(&|observed| observed.peers.list[2].data = Replication::Copying),
        unhealthy("async 2 has not caught up")
    );
    let stranger = why(&|observed| {
        observed.peers.list.push(Peer {
            addr: "9".into(),
            release: None,
            role: Role::Async,
            data: Replication::Complete,
        });
    });
    assert_eq!(stranger, "sirenia cluster in unexpected state: 9 is of another release");
}
