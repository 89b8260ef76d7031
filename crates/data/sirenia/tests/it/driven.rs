//! The driver over the simulator's parts.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use flynn_sirenia::driver::PeerFailed;
use flynn_sirenia::{Backends, Discovery, Handle, LocalPeer, Peer, State, View, Views, Volume, WriteFailure};
use flynn_types::sirenia::{ClusterState, IdKey, PeerId, Role};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::Instant;

use crate::databases::{Databases, FlakyVolume, PeerDatabase, REPLICATION_INTERVAL, Shared, name};
use crate::rig::{KEY, at, text};
use crate::sim::database::{LogPosition, Mode};
use crate::sim::discovery;

/// Peers with simulated discovery, databases and volumes.
struct Rig {
    databases: Shared,
    discovery: Arc<Mutex<discovery::Discovery>>,
    /// Whether each peer sends heartbeats.
    heartbeats: Arc<Mutex<Vec<bool>>>,
    started_at: Instant,
    peers: Vec<Option<Peer>>,
    volumes: Vec<Arc<FlakyVolume>>,
}

struct Node {
    number: usize,
    discovery: Arc<Mutex<discovery::Discovery>>,
    heartbeats: Arc<Mutex<Vec<bool>>>,
}

struct PolledViews(Arc<Mutex<discovery::Discovery>>, View);

#[async_trait]
impl Views for PolledViews {
    async fn next(&mut self) -> View {
        loop {
            let view = self.0.lock().unwrap().view(&mut StdRng::seed_from_u64(0), false);
            if view != self.1 {
                self.1 = view.clone();
                return view;
            }
            tokio::time::sleep(REPLICATION_INTERVAL).await;
        }
    }
}

#[async_trait]
impl Discovery for Node {
    async fn write(&self, index: u64, cluster: &ClusterState, _: &str) -> Result<u64, WriteFailure> {
        self.discovery.lock().unwrap().write(index, cluster.clone())
    }

    async fn deregister(&self) {
        self.heartbeats.lock().unwrap()[self.number] = false;
    }
}

impl Rig {
    fn new(count: usize) -> Self {
        Self {
            databases: Databases::new(count),
            discovery: Arc::new(Mutex::new(discovery::Discovery::new(None))),
            heartbeats: Arc::new(Mutex::new(vec![false; count])),
            started_at: Instant::now(),
            peers: (0..count).map(|_| None).collect(),
            volumes: (0..count).map(|_| Arc::default()).collect(),
        }
    }

    async fn cluster(count: usize) -> Self {
        let mut rig = Self::new(count);
        for number in 0..count {
            rig.start(number, false);
            rig.step().await; // so that they are of different age
        }
        rig.wait_until("writes are acknowledged", |rig| rig.databases.lock().unwrap().acknowledged().len() > 3).await;
        rig
    }

    fn start(&mut self, number: usize, singleton: bool) -> Handle {
        self.heartbeats.lock().unwrap()[number] = true;
        let me = LocalPeer { id: PeerId(name(number)), key: IdKey(KEY.into()), singleton };
        let volume = Volume {
            generation: self.volumes[number].generation.load(Ordering::SeqCst),
            has_data: !self.databases.lock().unwrap().of(number).log.is_empty(),
        };
        let node = Node { number, discovery: self.discovery.clone(), heartbeats: self.heartbeats.clone() };
        let backends = Backends::<LogPosition> {
            discovery: Arc::new(node),
            database: Arc::new(PeerDatabase { all: self.databases.clone(), number }),
            generations: self.volumes[number].clone(),
        };
        let peer = Peer::start(State::new(me, volume), PolledViews(self.discovery.clone(), View::default()), backends);
        let handle = peer.handle();
        self.peers[number] = Some(peer);
        handle
    }

    /// The peer's machine loses its power.
    fn kill(&mut self, number: usize) {
        self.peers[number] = None;
        self.heartbeats.lock().unwrap()[number] = false;
        self.databases.lock().unwrap().of(number).stop();
    }

    async fn step(&self) {
        tokio::time::sleep(REPLICATION_INTERVAL).await;
        let now = u64::try_from(self.started_at.elapsed().as_millis()).unwrap();
        let mut discovery = self.discovery.lock().unwrap();
        for (number, heartbeats) in self.heartbeats.lock().unwrap().iter().enumerate() {
            if *heartbeats {
                discovery.heartbeat(at(number as u64, number as u64), now);
            }
        }
        discovery.expire(now);
        self.databases.lock().unwrap().step();
    }

    async fn wait_until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(60);
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out waiting until {what}: {}", self.describe());
            self.step().await;
        }
    }

    fn describe(&self) -> String {
        self.discovery.lock().unwrap().cluster.as_ref().map_or("none".into(), text)
    }

    fn snapshot(&self, number: usize) -> flynn_sirenia::driver::PeerSnapshot {
        self.peers[number].as_ref().unwrap().handle().snapshot()
    }

    fn mode(&self, number: usize) -> Mode {
        self.databases.lock().unwrap().of(number).mode.clone()
    }
}

#[tokio::test]
async fn a_cluster_forms_survives_its_primary_and_loses_nothing() {
    let mut rig = Rig::cluster(3).await;
    assert_eq!(rig.describe(), "g1 P=0 S=1 A=[2] W=0");
    rig.wait_until("the primary's downstream is synced", |rig| rig.snapshot(0).synced_downstream.is_some()).await;
    assert_eq!(rig.snapshot(1).peer.role, Role::Sync);

    rig.kill(0);
    rig.wait_until("the sync has taken over", |rig| rig.databases.lock().unwrap().of(1).writable).await;
    let before = rig.databases.lock().unwrap().acknowledged().len();
    assert!(rig.describe().starts_with("g2 P=1 S=2 D=[0] W=1@"), "{}", rig.describe());
    rig.wait_until("it takes writes", |rig| rig.databases.lock().unwrap().acknowledged().len() > before + 5).await;
    assert_eq!(rig.databases.lock().unwrap().lost(1), [0; 0]);

    rig.start(0, false);
    rig.wait_until("the old primary follows", |rig| rig.snapshot(0).peer.role == Role::Async).await;
    assert!(rig.describe().starts_with("g2 P=1 S=2 A=[0] W=1@"), "{}", rig.describe());
    let acknowledged = rig.databases.lock().unwrap().acknowledged().to_vec();
    let has_all = |rig: &Rig| {
        let mut databases = rig.databases.lock().unwrap();
        acknowledged.iter().all(|commit| databases.of(0).has(*commit))
    };
    rig.wait_until("it has what was acknowledged", has_all).await;
    let generations: Vec<u64> = rig.volumes.iter().map(|memory| memory.generation.load(Ordering::SeqCst)).collect();
    assert_eq!(generations, [2, 2, 2]);
}

#[tokio::test]
async fn a_peer_that_is_stopped_leaves_its_place_at_once() {
    let mut rig = Rig::cluster(3).await;
    let handle = rig.peers[0].as_ref().unwrap().handle();
    handle.stop().await;
    assert_eq!((rig.mode(0), rig.heartbeats.lock().unwrap()[0]), (Mode::Off, false));
    handle.stop().await; // safe to repeat
    assert_eq!(rig.peers[0].as_mut().unwrap().wait_until_exited().await, Ok(()));
    rig.wait_until("the sync has taken over", |rig| rig.databases.lock().unwrap().of(1).writable).await;
    assert_eq!(rig.databases.lock().unwrap().lost(1), [0; 0]);
}

#[tokio::test]
async fn the_database_starts_only_after_the_generation_is_saved() {
    let mut rig = Rig::new(2);
    rig.volumes[0].refusals.store(2, Ordering::SeqCst);
    rig.start(0, false);
    rig.step().await;
    rig.start(1, false);
    rig.wait_until("there is a state", |rig| rig.describe() != "none").await;
    while rig.volumes[0].generation.load(Ordering::SeqCst) == 0 {
        assert_eq!(rig.mode(0), Mode::Off);
        rig.step().await;
    }
    assert!(rig.started_at.elapsed() > flynn_sirenia::RETRY_DELAY, "it was tried again");
    rig.wait_until("it leads", |rig| rig.databases.lock().unwrap().of(0).writable).await;
}

#[tokio::test]
async fn a_peer_of_the_wrong_mode_ends_and_says_why() {
    let mut rig = Rig::cluster(2).await;
    rig.kill(1);
    rig.start(1, true);
    let mut peer = rig.peers[1].take().unwrap();
    let ended = peer.wait_until_exited().await;
    let reason = "configured for singleton mode but cluster found in normal mode";
    assert_eq!(ended, Err(PeerFailed::Setup(reason)));
}
