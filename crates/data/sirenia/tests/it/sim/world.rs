//! Peers, network and time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use flynn_sirenia::{Effect, Event, LocalPeer, RETRY_DELAY, State, Ticket, Volume, WriteFailure, next};
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Config, Freeze, IdKey, PeerId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::Mutation;
use super::database::{Database, LogPosition, Mode};
use super::discovery::Discovery;
use super::invariants::Invariants;
use crate::rig::{KEY, at, text};

/// Addresses that peers come back at: few, so that one gets another's.
const ADDRESSES: u64 = 7;
/// Lines of history that a failure shows.
const MAX_HISTORY_LINES: usize = 60;

struct Peer {
    up: bool,
    /// Whether it reaches discoverd.
    reaches_discovery: bool,
    /// Incremented at each start, so that results for an earlier process are dropped.
    incarnation: u64,
    address: u64,
    state: State,
    saved_generation: u64,
    database: Database,
    /// The current operation.
    ticket: Ticket,
}

#[derive(Clone, Debug)]
enum SimEvent {
    Poll { peer: usize, incarnation: u64 },
    Deliver { peer: usize, incarnation: u64, event: Box<Event<LogPosition>> },
    Fence { peer: usize, incarnation: u64, ticket: Ticket, at_least: LogPosition },
    Configure { peer: usize, incarnation: u64, ticket: Ticket, config: Box<Config> },
    ApplyWrite { peer: usize, incarnation: u64, ticket: Ticket, index: u64, cluster: Box<ClusterState>, responds: bool },
    Stream { peer: usize },
    Copied { peer: usize, run: u64 },
    Confirm { to: usize, run: u64, by: usize, length: usize },
    Heartbeat,
    Commit,
    Fault,
}

pub(crate) struct World {
    rng: StdRng,
    pub(crate) now: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), SimEvent>,
    peers: Vec<Peer>,
    cut: BTreeSet<(usize, usize)>,
    discovery: Discovery,
    pub(crate) invariants: Invariants,
    mutation: Option<Mutation>,
    commits: u64,
    pub(crate) faults: bool,
    history: VecDeque<String>,
}

impl World {
    pub(crate) fn new(seed: u64, mutation: Option<Mutation>) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let count = rng.random_range(2..=5);
        let mut world = Self {
            rng,
            now: 0,
            sequence: 0,
            queue: BTreeMap::new(),
            peers: (0..count).map(|number| Peer::new(number, mutation)).collect(),
            cut: BTreeSet::new(),
            discovery: Discovery::new(mutation),
            invariants: Invariants::default(),
            mutation,
            commits: 0,
            faults: true,
            history: VecDeque::new(),
        };
        for peer in 0..count {
            world.start(peer);
            world.after(50, SimEvent::Stream { peer });
        }
        for sim_event in [SimEvent::Heartbeat, SimEvent::Commit, SimEvent::Fault] {
            world.after(100, sim_event);
        }
        world
    }

    fn note(&mut self, line: impl FnOnce() -> String) {
        if self.history.len() == MAX_HISTORY_LINES {
            self.history.pop_front();
        }
        let line = format!("{:>6} ms  {}", self.now, line());
        self.history.push_back(line);
    }

    pub(crate) fn history(&self) -> String {
        self.history.iter().map(String::as_str).collect::<Vec<_>>().join("\n")
    }

    fn after(&mut self, delay: u64, sim_event: SimEvent) {
        self.sequence += 1;
        self.queue.insert((self.now + delay, self.sequence), sim_event);
    }

    fn within(&mut self, max: u64, sim_event: SimEvent) {
        let delay = self.rng.random_range(1..=max);
        self.after(delay, sim_event);
    }

    /// Runs until the time `end`, or until a violation.
    pub(crate) fn run_until(&mut self, end: u64) {
        while self.invariants.violation.is_none() {
            let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end) else { break };
            self.now = entry.key().0;
            let sim_event = entry.remove();
            self.dispatch(sim_event);
        }
        self.now = self.now.max(end);
    }

    fn alive(&self, peer: usize, incarnation: u64) -> bool {
        self.peers[peer].up && self.peers[peer].incarnation == incarnation
    }

    fn dispatch(&mut self, sim_event: SimEvent) {
        match sim_event {
            SimEvent::Poll { peer, incarnation } if self.alive(peer, incarnation) => {
                if self.peers[peer].reaches_discovery {
                    let view = self.discovery.view(&mut self.rng, self.faults);
                    self.handle_event(peer, Event::Discovered(Box::new(view)));
                }
                self.within(300, SimEvent::Poll { peer, incarnation });
            }
            SimEvent::Deliver { peer, incarnation, event } if self.alive(peer, incarnation) => {
                self.handle_event(peer, *event)
            }
            SimEvent::Fence { peer, incarnation, ticket, at_least } if self.is_current(peer, incarnation, ticket) => {
                let result = self.peers[peer].database.fence(&at_least);
                self.note(|| format!("{peer} is fenced: {result:?}"));
                // A long delay lets commits slip past a broken fence.
                let late = if self.mutation == Some(Mutation::NoFence) { 3000 } else { 40 };
                self.within(
                    late,
                    SimEvent::Deliver { peer, incarnation, event: Box::new(Event::Fenced(ticket, result)) },
                );
            }
            SimEvent::Configure { peer, incarnation, ticket, config } if self.is_current(peer, incarnation, ticket) => {
                let fails = self.faults && self.rng.random_bool(0.05);
                let database = &mut self.peers[peer].database;
                let result = if fails { Err("bad luck".to_owned()) } else { database.configure(&config) };
                self.note(|| format!("{peer} is {}: {result:?}", config.role));
                self.respond(peer, Event::Configured(ticket, result));
                self.check_writable(peer);
            }
            SimEvent::ApplyWrite { peer, incarnation, ticket, index, cluster, responds } => {
                let before = self.discovery.cluster.clone();
                let result = self.discovery.write(index, *cluster);
                if let (Ok(_), Some(after)) = (&result, self.discovery.cluster.clone()) {
                    self.note(|| format!("{peer} wrote {}", text(&after)));
                    self.invariants.declared(before.as_ref(), &after);
                }
                if responds && self.alive(peer, incarnation) {
                    self.respond(peer, Event::Written(ticket, result));
                }
            }
            SimEvent::Stream { peer } => {
                self.stream(peer);
                self.within(80, SimEvent::Stream { peer });
            }
            SimEvent::Copied { peer, run } => self.copied(peer, run),
            SimEvent::Confirm { to, run, by, length } => self.confirm(to, run, by, length),
            SimEvent::Heartbeat => self.heartbeat(),
            SimEvent::Commit => self.commit(),
            SimEvent::Fault if self.faults => {
                self.fault();
                self.within(3000, SimEvent::Fault);
            }
            _ => {} // the process has exited, or the operation was cancelled
        }
    }

    fn is_current(&self, peer: usize, incarnation: u64, ticket: Ticket) -> bool {
        self.alive(peer, incarnation) && self.peers[peer].ticket == ticket
    }

    fn respond(&mut self, peer: usize, event: Event<LogPosition>) {
        let incarnation = self.peers[peer].incarnation;
        self.within(40, SimEvent::Deliver { peer, incarnation, event: Box::new(event) });
    }

    fn handle_event(&mut self, peer: usize, event: Event<LogPosition>) {
        let (state, effects) = next(&self.peers[peer].state, event);
        self.peers[peer].state = state;
        for effect in effects {
            self.perform(peer, effect);
        }
    }

    fn perform(&mut self, peer: usize, effect: Effect<LogPosition>) {
        let incarnation = self.peers[peer].incarnation;
        match effect {
            Effect::SaveGeneration(generation) => {
                assert!(generation > self.peers[peer].saved_generation, "generations only grow on a volume");
                self.peers[peer].saved_generation = generation;
            }
            Effect::Fence { ticket, at_least } => {
                self.peers[peer].ticket = ticket;
                self.within(60, SimEvent::Fence { peer, incarnation, ticket, at_least });
            }
            Effect::Configure { ticket, config } => {
                self.peers[peer].ticket = ticket;
                self.within(150, SimEvent::Configure { peer, incarnation, ticket, config });
            }
            Effect::Write { ticket, index, cluster, .. } => {
                self.peers[peer].ticket = ticket;
                self.send(peer, ticket, index, cluster);
            }
            Effect::Retry if self.mutation == Some(Mutation::NoRetry) => {}
            Effect::Retry => {
                let delay = u64::try_from(RETRY_DELAY.as_millis()).unwrap();
                self.after(delay, SimEvent::Deliver { peer, incarnation, event: Box::new(Event::Timer) });
            }
            Effect::Deregister | Effect::Fail(_) => unreachable!("no peer leaves in this simulation"),
        }
    }

    /// Sends a write. The request and the response can each be lost.
    fn send(&mut self, peer: usize, ticket: Ticket, index: u64, cluster: Box<ClusterState>) {
        let incarnation = self.peers[peer].incarnation;
        let reaches_discovery = self.peers[peer].reaches_discovery;
        let responds = reaches_discovery && !(self.faults && self.rng.random_bool(0.1));
        let lands = responds || self.rng.random_bool(0.7);
        if lands {
            let max = if responds { 60 } else { 4000 };
            self.within(max, SimEvent::ApplyWrite { peer, incarnation, ticket, index, cluster, responds });
        }
        if !responds {
            let event = Box::new(Event::Written(ticket, Err(WriteFailure::Uncertain)));
            self.within(1000, SimEvent::Deliver { peer, incarnation, event });
        }
    }

    fn heartbeat(&mut self) {
        for number in 0..self.peers.len() {
            let peer = &self.peers[number];
            if peer.up && peer.reaches_discovery {
                self.discovery.heartbeat(peer.instance(number), self.now);
            }
        }
        self.discovery.expire(self.now);
        self.after(200, SimEvent::Heartbeat);
    }

    fn commit(&mut self) {
        for number in 0..self.peers.len() {
            // Usually a few commits; sometimes a burst, which leaves a long unreplicated tail.
            let count = if self.rng.random_bool(0.02) { 60 } else { self.rng.random_range(0..=1) };
            for _ in 0..count {
                self.commits += 1;
                if let Some(generation) = self.peers[number].database.commit(self.commits) {
                    self.acknowledge(number, generation, vec![self.commits]);
                }
            }
        }
        self.after(100, SimEvent::Commit);
    }

    fn acknowledge(&mut self, peer: usize, generation: u64, commits: Vec<u64>) {
        let databases: Vec<&Database> = self.peers.iter().map(|peer| &peer.database).collect();
        for commit in commits {
            self.invariants.acknowledge(peer, generation, commit, &databases);
        }
    }

    /// Returns the peer that a standby is connected to.
    fn upstream(&self, peer: usize) -> Option<usize> {
        let desired = self.peers[peer].database.follows()?;
        let matches = |number: usize, other: &Peer| {
            other.up
                && other.database.mode != Mode::Off
                && !other.database.copying
                && other.instance(number).addr == desired.addr
                && other.instance(number).meta == desired.meta // the server identifies itself
        };
        let upstream = self.peers.iter().enumerate().position(|(number, other)| matches(number, other))?;
        self.linked(peer, upstream).then_some(upstream)
    }

    fn linked(&self, one: usize, other: usize) -> bool {
        !self.cut.contains(&(one.min(other), one.max(other)))
    }

    fn stream(&mut self, peer: usize) {
        if !self.peers[peer].up || self.peers[peer].database.copying {
            return;
        }
        let Some(upstream) = self.upstream(peer) else { return };
        let source = &self.peers[upstream].database;
        let run = source.run;
        let reach = source.position();
        let max = self.rng.random_range(1..=40);
        let entries = source.after(&self.peers[peer].database.log, max);
        let database = &mut self.peers[peer].database;
        if let Some(entries) = entries {
            database.log.extend(entries);
            let length = database.log.len();
            self.within(60, SimEvent::Confirm { to: upstream, run, by: peer, length });
        } else if reach > database.position() {
            database.copying = true;
            let run = database.run;
            self.within(2000, SimEvent::Copied { peer, run });
        }
    }

    /// Completes a copy. It replaces the log if the upstream is unchanged and further ahead.
    fn copied(&mut self, peer: usize, run: u64) {
        let upstream = self.upstream(peer);
        if !self.peers[peer].up || self.peers[peer].database.run != run {
            return;
        }
        self.peers[peer].database.copying = false;
        let Some(source) = upstream.map(|upstream| self.peers[upstream].database.clone()) else { return };
        if source.position() > self.peers[peer].database.position() {
            self.note(|| format!("{peer} has copied its upstream"));
            self.peers[peer].database.log = source.log;
        }
    }

    fn confirm(&mut self, to: usize, run: u64, by: usize, length: usize) {
        if !self.peers[to].up || self.peers[to].database.run != run || !self.linked(to, by) {
            return;
        }
        let was_writable = self.peers[to].database.writable;
        let (generation, commits) = self.peers[to].database.confirmed(&name(by), length);
        if !was_writable {
            self.check_writable(to);
        }
        self.acknowledge(to, generation, commits);
    }

    fn check_writable(&mut self, peer: usize) {
        if self.peers[peer].database.writable {
            self.note(|| format!("{peer} is writable"));
            self.invariants.accepts(peer, &self.peers[peer].database);
        }
    }

    fn start(&mut self, peer: usize) {
        let free: Vec<u64> = (1..=ADDRESSES)
            .filter(|address| !self.peers.iter().any(|other| other.up && other.address == *address))
            .collect();
        let address = free[self.rng.random_range(0..free.len())];
        self.note(|| format!("{peer} starts at {address}"));
        self.peers[peer].start(peer, address);
        let incarnation = self.peers[peer].incarnation;
        self.within(300, SimEvent::Poll { peer, incarnation });
    }

    fn crash(&mut self, peer: usize) {
        self.note(|| format!("{peer} crashes"));
        self.peers[peer].up = false;
        self.peers[peer].database.stop();
    }

    fn fault(&mut self) {
        self.repair();
        let count = self.peers.len();
        let (peer, other) = (self.rng.random_range(0..count), self.rng.random_range(0..count));
        match self.rng.random_range(0..100) {
            0..40 if self.peers[peer].up => self.crash(peer),
            40..60 => {
                self.note(|| format!("{peer} does not reach discoverd"));
                self.peers[peer].reaches_discovery = false;
            }
            60..70 if peer != other => {
                self.note(|| format!("{peer} and {other} do not reach each other"));
                self.cut.insert((peer.min(other), peer.max(other)));
            }
            70..75 => self.operator(|cluster| cluster.freeze = Some(Freeze::default())),
            75..90 => self.operator(|cluster| {
                cluster.deposed.pop();
            }),
            _ => {}
        }
    }

    /// Removes some faults at random.
    fn repair(&mut self) {
        for peer in 0..self.peers.len() {
            if !self.peers[peer].up && self.rng.random_bool(0.5) {
                self.start(peer);
            }
            if !self.peers[peer].reaches_discovery && self.rng.random_bool(0.4) {
                self.note(|| format!("{peer} reaches discoverd"));
                self.peers[peer].reaches_discovery = true;
            }
        }
        let rng = &mut self.rng;
        self.cut.retain(|_| rng.random_bool(0.6));
        if self.discovery.cluster.as_ref().is_some_and(|cluster| cluster.freeze.is_some()) && self.rng.random_bool(0.5)
        {
            self.operator(|cluster| cluster.freeze = None);
        }
    }

    /// An operator edits the state, with compare-and-set.
    fn operator(&mut self, edit: impl FnOnce(&mut ClusterState)) {
        if let Some(mut cluster) = self.discovery.cluster.clone() {
            edit(&mut cluster);
            self.note(|| format!("operator wrote {}", text(&cluster)));
            let written = self.discovery.write(self.discovery.cluster_index, cluster);
            assert!(written.is_ok());
        }
    }

    /// Removes all faults: starts all peers, restores all links and lifts the freeze.
    pub(crate) fn heal(&mut self) {
        self.note(|| "all faults end".into());
        self.faults = false;
        self.cut.clear();
        for peer in 0..self.peers.len() {
            self.peers[peer].reaches_discovery = true;
            if !self.peers[peer].up {
                self.start(peer);
            }
        }
        self.operator(|cluster| cluster.freeze = None);
    }

    /// Describes each peer, for a failure message.
    pub(crate) fn describe(&self) -> String {
        let cluster = self.discovery.cluster.as_ref().map_or("none".into(), text);
        let peers = self.peers.iter().enumerate().map(|(number, peer)| {
            let role = peer.state.role();
            let at = peer.database.position();
            let waits = peer.state.waiting_for().unwrap_or_default();
            format!("{number}: {role} {at} {:?} waits for {waits:?}", peer.database.mode)
        });
        format!("{cluster}\n{}", peers.collect::<Vec<_>>().join("\n"))
    }
}

fn name(peer: usize) -> String {
    format!("node{peer}")
}

impl Peer {
    fn new(number: usize, mutation: Option<Mutation>) -> Self {
        Self {
            up: false,
            reaches_discovery: true,
            incarnation: 0,
            address: 0,
            state: State::new(Self::me(number), Volume::default()),
            saved_generation: 0,
            database: Database::new(mutation),
            ticket: 0,
        }
    }

    fn me(number: usize) -> LocalPeer {
        LocalPeer { id: PeerId(name(number)), key: IdKey(KEY.into()), singleton: false }
    }

    fn instance(&self, number: usize) -> Instance {
        at(number as u64, self.address)
    }

    fn start(&mut self, number: usize, address: u64) {
        let volume = Volume { generation: self.saved_generation, has_data: !self.database.log.is_empty() };
        (self.up, self.address) = (true, address);
        self.incarnation += 1;
        self.state = State::new(Self::me(number), volume);
    }
}
