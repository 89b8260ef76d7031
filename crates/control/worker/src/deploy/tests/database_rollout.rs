//! Databases whose peers are replaced: the expected order of steps, and random histories of a cluster in memory.

use flynn_types::sirenia::Role;

use super::*;
use crate::deploy::next::{Formation, ObservedState};
use crate::deploy::peers::{Data, Database, Peer, Peers};
use crate::deploy::step::{Awaited, Down, Effect, Event, Outcome, State, begin, step};

const HISTORIES: u64 = 3000;
/// Longest that nobody may be able to write, in moments of the simulation.
const OUTAGE: usize = 12;
/// Of so many moments, a peer that comes back has everything after one.
const CATCHING_UP: u64 = 15;
const KIND: &str = "postgres";

/// A peer: its volume, and the job that has it.
#[derive(Clone, Debug, Default)]
struct Volume {
    job: Option<Job>,
    /// How many commits it has.
    log: u64,
    /// Has had everything since it got its place.
    synced: bool,
}

#[derive(Clone, Copy, Debug)]
struct Job {
    release: Release,
    /// When it was made: the scheduler stops the newest first.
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
    own: bool,
    new_jobs_crash: bool,
    /// The scheduler may not have heard yet who has left.
    deaf: bool,
    /// Peers say that they have everything as soon as they are there.
    boasting: bool,
    tried: bool,
    app_is_new: bool,
    cancelled: bool,
    failure: Option<String>,
    over: Option<Outcome>,
    numbers: u64,
    /// Releases of primary, sync and asyncs, each time they changed: `O,O,[O]`.
    states: Vec<String>,
    /// What ran at most.
    longest_outage: usize,
}

fn place(release: Release) -> usize {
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

    /// What the peers do in a moment, as `flynn_sirenia` decides it.
    fn moment(&mut self, dice: &mut Dice) {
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
            // Who was deposed comes back as an async, with a copy of what the others have.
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
        self.replicate(dice);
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

    fn replicate(&mut self, dice: &mut Dice) {
        if self.present(self.primary) {
            let log = self.volumes[self.primary].log;
            assert!(log >= self.acknowledged, "the primary has what was acknowledged");
            self.volumes[self.primary].synced = true;
            let chain: Vec<_> = self.sync.iter().chain(&self.asyncs).copied().collect();
            for volume in chain {
                if self.present(volume) && (self.volumes[volume].synced || dice.one_in(CATCHING_UP)) {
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

    /// What the scheduler does about the formations: first what is too much, then what is missing, on volumes that are
    /// free.
    fn schedule(&mut self, dice: &mut Dice) {
        for release in [Release::Old, Release::New] {
            let wanted = usize::try_from(self.counts[place(release)].count(KIND)).unwrap();
            while self.jobs(release).len() > wanted {
                let deaf = self.deaf && dice.one_in(3);
                let missed = |volume: &usize| {
                    let job = self.volumes[*volume].job.expect("it has one");
                    (job.registered && !deaf, std::cmp::Reverse(job.number))
                };
                let stopped = self.jobs(release).into_iter().min_by_key(missed).expect("there are too many");
                self.volumes[stopped] = Volume { job: None, synced: false, ..self.volumes[stopped] };
            }
        }
        for release in [Release::Old, Release::New] {
            let wanted = usize::try_from(self.counts[place(release)].count(KIND)).unwrap();
            while self.jobs(release).len() < wanted {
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
            let wanted = usize::try_from(self.counts[place(release)].count(KIND)).unwrap();
            if self.jobs(release).len() == wanted && !crashes {
                self.counts[place(release)].pending = None;
            }
        }
    }

    fn jobs(&self, release: Release) -> Vec<usize> {
        let of = |volume: &usize| self.volumes[*volume].job.is_some_and(|job| job.release == release);
        (0..self.volumes.len()).filter(of).collect()
    }

    fn look(&self) -> ObservedState {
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
                if volume == self.primary { self.writes() } else { self.volumes[volume].synced } || self.boasting;
            let data = if complete { Data::Complete } else { Data::Behind };
            Peer { addr: volume.to_string(), release, role: listed(volume), data }
        };
        let list = order.chain(others).filter(|volume| self.present(*volume)).map(peer).collect();
        ObservedState {
            old: self.counts[0].clone(),
            new: self.counts[1].clone(),
            switched: self.app_is_new,
            cancelled: self.cancelled,
            peers: Peers { list, frozen: None, has_state: true },
            tried: self.tried,
        }
    }

    /// The controller answers only while its database takes writes. It does again without anybody's help.
    fn until_answered(&mut self, dice: &mut Dice) {
        let mut moments = 0;
        while self.own && !self.writes() {
            self.schedule(dice);
            self.moment(dice);
            moments += 1;
            assert!(moments < 500, "the controller's database does not come back: {self:?}");
        }
        self.longest_outage = self.longest_outage.max(moments);
    }

    fn perform(&mut self, effect: &Effect, dice: &mut Dice) -> Event {
        self.until_answered(dice);
        match effect {
            Effect::Look => Event::Seen(self.look()),
            Effect::Scale(change) => {
                self.numbers += 1;
                let formation = &mut self.counts[place(change.release)];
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
                self.check_that_others_go_on(dice.0);
                Event::Told
            }
            Effect::Try => {
                assert_eq!((self.jobs(Release::Old).len(), self.jobs(Release::New).len()), (1, 0));
                if self.new_jobs_crash {
                    return Event::Refused("it does not start".into());
                }
                self.tried = true;
                Event::Told
            }
            Effect::Switch => {
                self.app_is_new = true;
                Event::Switched
            }
            Effect::Save { reason, .. } => Event::Saved(self.failure.get_or_insert_with(|| reason.clone()).clone()),
            Effect::Remove => {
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

    /// After somebody has left, writes go on soon, although nobody does anything.
    fn check_that_others_go_on(&self, seed: u64) {
        let (mut alone, mut dice) = (self.clone(), Dice(seed));
        for _ in 0..OUTAGE {
            alone.moment(&mut dice);
        }
        assert!(alone.writes(), "nobody can write without the one that left: {self:?}");
    }
}

#[derive(Clone, Copy, Default)]
struct Weather {
    /// The worker is killed once in this many events.
    worker_ends: Option<u64>,
    cancelled: Option<u64>,
    new_jobs_crash: bool,
    deaf: bool,
    boasting: bool,
    others: bool,
}

fn database(peers: usize) -> Plan {
    let database = Some(Database { kind: KIND.into(), service: KIND.into() });
    Plan { database, ..plan(ONE_BY_ONE, &[(KIND, i64::try_from(peers).unwrap())]) }
}

fn run(peers: usize, weather: Weather, dice: &mut Dice) -> World {
    let plan = database(peers);
    let mut world = World::new(peers);
    (world.own, world.new_jobs_crash, world.deaf) = (!weather.others, weather.new_jobs_crash, weather.deaf);
    world.boasting = weather.boasting;
    let chance = |dice: &mut Dice, sides: Option<u64>| sides.is_some_and(|sides| dice.one_in(sides));
    let (mut state, mut effect) = begin(&plan, None);
    let mut looks = 0;
    for _ in 0..20_000 {
        if chance(dice, weather.cancelled) {
            world.cancelled = true;
        }
        if dice.one_in(2) {
            world.schedule(dice);
        }
        world.moment(dice);
        if chance(dice, weather.worker_ends) {
            if let Some(effect) = effect.take().filter(|_| dice.one_in(2)) {
                world.perform(&effect, dice);
            }
            if world.over.is_some() {
                return world;
            }
            world.until_answered(dice);
            world.tried = false;
            (state, effect) = begin(&plan, world.failure.clone());
            continue;
        }
        let event = match (effect.take(), state.awaited()) {
            (Some(effect), _) => {
                looks = 0;
                world.perform(&effect, dice)
            }
            (None, Some((Awaited::Peers, _))) if looks > 300 => Event::TimedOut(180),
            (None, Some((Awaited::Peers, _))) => {
                looks += 1;
                world.perform(&Effect::Look, dice)
            }
            (None, Some((Awaited::Request(request), _))) => {
                world.schedule(dice);
                let pending = world.counts.iter().any(|formation| formation.pending.as_deref() == Some(request));
                let down = Down {
                    release: Release::New,
                    kind: KIND.into(),
                    job: String::new(),
                    error: None,
                    exit_status: None,
                    restarts: 5,
                };
                match pending {
                    true if weather.new_jobs_crash => Event::Down(down),
                    true => continue,
                    false => Event::Ended { request: request.to_owned(), fulfilled: true },
                }
            }
            (None, None) => panic!("it waits for nobody: {state:?}"),
        };
        (state, effect) = step(&plan, state, event);
        if state == State::Over {
            return world;
        }
    }
    panic!("no end: {state:?} {world:?}");
}

fn histories(weather: Weather, check: impl Fn(usize, &World)) {
    for seed in 0..HISTORIES {
        let failed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let mut dice = Dice(seed);
            let peers = [1, 3, 4, 5][usize::try_from(dice.below(4)).unwrap()];
            check(peers, &run(peers, weather, &mut dice));
        }));
        assert!(failed.is_ok(), "the history of seed {seed} went wrong");
    }
}

fn complete(peers: usize, world: &World) {
    assert_eq!(world.over, Some(Outcome::Complete), "{world:?}");
    assert!(world.app_is_new && world.writes() && world.deposed.is_empty());
    assert_eq!((world.jobs(Release::New).len(), world.volumes.len()), (peers, peers));
}

fn back(peers: usize, world: &World) {
    let Some(Outcome::Failed(reason)) = &world.over else { panic!("{world:?}") };
    assert!(!reason.contains('\n'), "it came back whole: {reason}");
    assert!(!world.app_is_new && world.counts[1] == Formation::default());
    assert_eq!((world.jobs(Release::Old).len(), world.volumes.len()), (peers, peers));
}

/// States may be skipped, and asyncs be fewer for a while, but the order stays.
#[test]
fn peers_are_replaced_in_the_order_of_the_specification() {
    let three = ["O,O,[O]", "O,O,[N]", "O,N,[N]", "N,N,[N]"];
    let five = ["O,O,[O O O]", "O,O,[O O N]", "O,O,[O N N]", "O,O,[N N N]", "O,N,[N N N]", "N,N,[N N N]"];
    for seed in 0..100 {
        for (peers, expected) in [(3, &three[..]), (5, &five[..])] {
            let world = run(peers, Weather::default(), &mut Dice(seed));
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
    for weather in [Weather::default(), Weather { worker_ends: Some(4), ..Weather::default() }] {
        histories(weather, |peers, world| {
            complete(peers, world);
            assert!(world.longest_outage <= OUTAGE, "{} moments", world.longest_outage);
        });
    }
}

/// The rule that nobody leaves before all others have everything is what keeps outages short.
#[test]
fn the_simulation_notices_peers_that_leave_too_early() {
    let weather = Weather { boasting: true, ..Weather::default() };
    let fails = |seed| std::panic::catch_unwind(|| run(3, weather, &mut Dice(seed))).is_err();
    assert!((0..100).any(fails));
}

#[test]
fn a_scheduler_that_stops_the_wrong_peer_loses_nothing() {
    histories(Weather { deaf: true, worker_ends: Some(10), ..Weather::default() }, complete);
}

#[test]
fn a_release_that_does_not_come_up_goes_and_the_old_one_has_its_volume_back() {
    let weather = Weather { new_jobs_crash: true, others: true, ..Weather::default() };
    for weather in [weather, Weather { worker_ends: Some(30), ..weather }] {
        histories(weather, back);
    }
}

#[test]
fn a_cancelled_deployment_of_a_database_ends_complete_or_as_it_began() {
    histories(
        Weather { cancelled: Some(15), worker_ends: Some(15), ..Weather::default() },
        |peers, world| match &world.over {
            Some(Outcome::Complete) => complete(peers, world),
            _ => back(peers, world),
        },
    );
}

/// What is told of a cluster that nobody may touch.
#[test]
fn a_cluster_that_is_not_well_is_left_alone_and_named() {
    let plan = database(3);
    let world = World::new(3);
    let why = |change: &dyn Fn(&mut ObservedState)| {
        let mut seen = world.look();
        change(&mut seen);
        let (state, effect) = step(&plan, State::Looking, Event::Seen(seen));
        assert_eq!(effect, None, "{state:?}");
        match step(&plan, state, Event::TimedOut(180)) {
            (State::Saving, Some(Effect::Save { reason, .. })) => reason,
            other => panic!("{other:?}"),
        }
    };
    let unhealthy = |why: &str| format!("sirenia cluster in unhealthy state ({why})");
    assert_eq!(why(&|seen| seen.peers = Peers::default()), "missing sirenia cluster state");
    assert_eq!(why(&|seen| seen.peers.list[2].role = Role::Unassigned), unhealthy("has no asyncs"));
    assert_eq!(why(&|seen| seen.peers.frozen = Some("by me".into())), unhealthy("is frozen: by me"));
    assert_eq!(why(&|seen| seen.peers.list[0].data = Data::Behind), unhealthy("primary 0 takes no writes"));
    assert_eq!(why(&|seen| seen.peers.list[1].data = Data::Behind), unhealthy("sync 1 has not everything"));
    assert_eq!(why(&|seen| seen.peers.list[2].data = Data::Copying), unhealthy("async 2 has not everything"));
    let stranger = why(&|seen| {
        seen.peers.list.push(Peer { addr: "9".into(), release: None, role: Role::Async, data: Data::Complete });
    });
    assert_eq!(stranger, "sirenia cluster in unexpected state: 9 is of another release");
}
