//! Drives one peer's state machine: performs its effects and feeds the results back as events.

mod effects;

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::Utc;
use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Config, DatabaseInfo, PeerInfo, Role, Tunables};
use flynn_types::time::GoTime;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument as _, error, info};

use crate::{Event, FenceFailure, Position, State, View, WriteFailure, next};
use effects::EffectRunner;

/// A stream of snapshots of the service in discovery.
#[async_trait]
pub trait Views: Send + 'static {
    /// Waits for the next view. Cancel safe. Intermediate views may be skipped.
    async fn next(&mut self) -> View;
}

/// Stores the cluster state and the peer's registration.
#[async_trait]
pub trait Discovery: Send + Sync + 'static {
    /// See [`crate::Effect::Write`]. Returns the new index.
    async fn write(&self, index: u64, cluster: &ClusterState, leader: &str) -> Result<u64, WriteFailure>;
    /// Deregisters the peer. Gives up after a bounded time, and the registration then expires.
    async fn deregister(&self);
}

/// The database of a peer.
///
/// At most one of `configure`, `fence`, `caught_up` and `open` runs at a time. Any of them may be cancelled. Its work
/// may then be finished, half finished or still running, and the next call must handle that.
#[async_trait]
pub trait Database<P>: Send + Sync + 'static {
    /// Applies `config` and lifts any fence. Returns once the database runs with it, or has stopped.
    ///
    /// * A primary accepts no client writes before [`Database::open`]. It refuses the role if its log ends before the
    ///   `init_wal` of `config.state`. Its first log record in a generation is the generation's number (see
    ///   [`crate::GenerationOffset`]). From the start, it acknowledges a commit only when the downstream has it on disk. It
    ///   recognizes the downstream by identity, not by address.
    /// * As an exception, an open primary whose sync is replaced may go on executing writes. Their commits wait for the new sync.
    /// * A standby that has data starts even while its upstream is unreachable. It replicates only from the named
    ///   upstream: the server at that address must identify itself as that peer. It replaces its data only with a
    ///   complete copy from an upstream whose position is further ahead.
    /// * A change that concerns only other peers interrupts nothing.
    ///
    /// # Errors
    /// The driver retries every second until the call succeeds or the desired configuration changes.
    async fn configure(&self, config: &Config) -> Result<(), String>;

    /// See [`crate::Effect::Fence`]. After this returns, the database acknowledges and receives nothing, and the
    /// position covers everything before.
    async fn fence(&self, at_least: &P) -> Result<P, FenceFailure<P>>;

    /// Waits, without a timeout, until the downstream of `config` has caught up.
    ///
    /// # Errors
    /// The driver retries the call.
    async fn caught_up(&self, config: &Config) -> Result<(), String>;

    /// Makes the configured primary accept writes.
    async fn open(&self) -> Result<(), String>;

    /// Does the slow part of a planned stop while the database still accepts writes. Returns within seconds.
    async fn prepare_to_stop(&self) {}

    /// Returns the database's status. The driver fills in `config` and `synced_downstream`.
    async fn info(&self) -> DatabaseInfo;
}

/// Stores the peer's newest generation on its volume.
#[async_trait]
pub trait GenerationStore: Send + Sync + 'static {
    /// See [`crate::Effect::SaveGeneration`]. Returns once the number is on disk.
    async fn save_generation(&self, generation: u64) -> io::Result<()>;
}

/// The interfaces through which a peer does I/O.
pub struct Backends<P> {
    pub discovery: Arc<dyn Discovery>,
    pub database: Arc<dyn Database<P>>,
    pub generations: Arc<dyn GenerationStore>,
}

// Not derived, because that would require `P: Clone`.
impl<P> Clone for Backends<P> {
    fn clone(&self) -> Self {
        Self {
            discovery: self.discovery.clone(),
            database: self.database.clone(),
            generations: self.generations.clone(),
        }
    }
}

/// The state of a running peer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PeerSnapshot {
    pub peer: PeerInfo,
    /// The configuration that the database was last given.
    pub config: Option<Config>,
    /// The downstream, once it has caught up.
    pub synced_downstream: Option<Instance>,
    /// Whether the peer has left its cluster.
    pub left: bool,
}

impl PeerSnapshot {
    /// Returns the peer that takes over if this one is the primary and stops. The sync does so only if an async can follow it.
    pub fn successor(&self) -> Option<&Instance> {
        self.cluster_that_can_switch_over()?.sync.as_ref().filter(|_| self.peer.role == Role::Primary)
    }

    /// Returns the primary whose successor this peer is.
    pub(crate) fn predecessor(&self) -> Option<&Instance> {
        self.cluster_that_can_switch_over()?.primary.as_ref().filter(|_| self.peer.role == Role::Sync)
    }

    fn cluster_that_can_switch_over(&self) -> Option<&ClusterState> {
        self.peer.state.as_ref().filter(|cluster| cluster.freeze.is_none() && !cluster.asyncs.is_empty())
    }

    /// Whether the server is configured as the primary. The peer has that role a little earlier.
    pub fn runs_as_primary(&self) -> bool {
        self.config.as_ref().is_some_and(|config| config.role == Role::Primary)
    }
}

/// Why a peer exited without being stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerFailed {
    #[error("{0}")]
    Setup(&'static str),
    #[error("the peer's task ended early")]
    Task,
}

/// A running peer. Dropping it stops the driver at once and leaves the database as it is.
#[derive(Debug)]
pub struct Peer {
    commands: mpsc::Sender<Command>,
    snapshot: watch::Receiver<PeerSnapshot>,
    task: JoinHandle<Result<(), PeerFailed>>,
    _stop: DropGuard,
}

#[derive(Debug)]
enum Command {
    Stop,
    Tune(Tunables),
}

/// Queries and controls a running peer. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle {
    commands: mpsc::Sender<Command>,
    snapshot: watch::Receiver<PeerSnapshot>,
}

impl Peer {
    /// Starts a peer whose database is stopped.
    pub fn start<P: Position>(state: State, views: impl Views, backends: Backends<P>) -> Self {
        let (commands, inbox) = mpsc::channel(4); // one operator at a time; more wait
        let (publisher, snapshot) = watch::channel(PeerSnapshot::default());
        let stop = CancellationToken::new();
        let span = tracing::info_span!("peer", id = %state.me().id);
        let driver =
            Driver { state, effects: EffectRunner::new(backends), publisher, retry_pending: None, failed: None };
        let task = tokio::spawn(driver.run(views, inbox, stop.clone()).instrument(span));
        Self { commands, snapshot, task, _stop: stop.drop_guard() }
    }

    pub fn handle(&self) -> Handle {
        Handle { commands: self.commands.clone(), snapshot: self.snapshot.clone() }
    }

    /// Waits until the peer exits: after [`Handle::stop`], or on a fatal error. Cancel safe.
    pub async fn wait_until_exited(&mut self) -> Result<(), PeerFailed> {
        (&mut self.task).await.unwrap_or(Err(PeerFailed::Task))
    }
}

impl Handle {
    pub fn snapshot(&self) -> PeerSnapshot {
        self.snapshot.borrow().clone()
    }

    /// Subscribes to changes of the snapshot.
    pub fn watch(&self) -> watch::Receiver<PeerSnapshot> {
        self.snapshot.clone()
    }

    /// Stops the database, deregisters, and waits for both. Safe to repeat.
    pub async fn stop(&self) {
        let _ = self.commands.send(Command::Stop).await; // fails if the peer has already exited
        let mut snapshot = self.snapshot.clone();
        let _ = snapshot.wait_for(|snapshot| snapshot.left).await;
    }

    /// Sends new tunables to the state machine. Returns `false` if its queue is full or it has exited.
    pub fn tune(&self, tunables: Tunables) -> bool {
        self.commands.try_send(Command::Tune(tunables)).is_ok()
    }
}

struct Driver<P> {
    state: State,
    effects: EffectRunner<P>,
    publisher: watch::Sender<PeerSnapshot>,
    retry_pending: Option<GoTime>,
    failed: Option<&'static str>,
}

impl<P: Position> Driver<P> {
    async fn run(
        mut self,
        mut views: impl Views,
        mut inbox: mpsc::Receiver<Command>,
        stop: CancellationToken,
    ) -> Result<(), PeerFailed> {
        loop {
            self.publish();
            if self.state.has_exited() {
                return self.failed.map_or(Ok(()), |reason| Err(PeerFailed::Setup(reason)));
            }
            let event = tokio::select! {
                biased; // apply news from discovery before any other event
                () = stop.cancelled() => return Ok(()),
                view = views.next() => Some(Event::Discovered(Box::new(view))),
                command = inbox.recv() => match command {
                    Some(Command::Stop) => Some(Event::Stop),
                    Some(Command::Tune(tunables)) => Some(Event::Tune(tunables)),
                    None => return Ok(()),
                },
                event = self.effects.next() => event,
            };
            if let Some(event) = event {
                // Outside `select!`, because cancelling this could lose track of a fence or an unsaved generation.
                self.handle_event(event).await;
            }
        }
    }

    async fn handle_event(&mut self, event: Event<P>) {
        if let Event::Configured(_, result) = &event {
            self.retry_pending = result.is_err().then(|| Utc::now().into());
        }
        let role = self.state.role();
        let generation = self.generation();
        let (state, effects) = next(&self.state, event);
        self.state = state;
        if (role, generation) != (self.state.role(), self.generation()) {
            info!(role = %self.state.role(), generation = self.generation(), "role in the cluster");
        }
        for effect in effects {
            if let Some(reason) = self.effects.start(effect).await {
                error!(reason, "this peer cannot join the cluster and exits");
                self.failed = Some(reason);
            }
        }
    }

    fn generation(&self) -> u64 {
        self.state.cluster().map_or(0, |(_, cluster)| cluster.generation)
    }

    fn publish(&self) {
        let snapshot = PeerSnapshot {
            peer: PeerInfo {
                id: self.state.me().id.clone(),
                role: self.state.role(),
                retry_pending: self.retry_pending,
                state: self.state.cluster().map(|(_, cluster)| cluster.clone()),
                peers: self.state.peers().unwrap_or_default().to_vec(),
                waiting_for: self.state.retry_reason().map(str::to_owned).or_else(|| self.state.waiting_for()),
            },
            config: self.effects.config().cloned(),
            synced_downstream: self.effects.synced_downstream().cloned(),
            left: self.state.has_exited(),
        };
        self.publisher.send_if_modified(|current| {
            let changed = *current != snapshot;
            *current = snapshot;
            changed
        });
    }
}
