//! The state of a peer's state machine.

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Config, IdKey, PeerId, Role, Tunables};

use crate::config::same;
use crate::declare::Peers;
use crate::{Ticket, View};

/// The identity and mode of this peer.
#[derive(Clone, Debug, PartialEq)]
pub struct LocalPeer {
    pub id: PeerId,
    /// The metadata key that holds an instance's peer id.
    pub key: IdKey,
    /// Whether the operator configured a single peer without replication.
    pub singleton: bool,
}

/// The contents of a peer's volume at startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The last generation stored by [`crate::Effect::SaveGeneration`], or 0 on a new volume.
    pub generation: u64,
    /// Whether there is a database.
    pub has_data: bool,
}

/// A peer's state machine between two events.
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    pub(crate) me: LocalPeer,
    pub(crate) volume: Volume,
    /// `None` until the first view arrives.
    pub(crate) view: Option<View>,
    pub(crate) role: Role,
    /// The operation in flight.
    pub(crate) operation: Option<Operation>,
    /// The ticket of the latest operation.
    pub(crate) ticket: Ticket,
    /// The database's confirmed configuration. `None` at startup, and while it is fenced or being configured.
    pub(crate) applied: Option<Config>,
    /// A configuration that failed. It is not retried before the timer fires.
    pub(crate) failed: Option<Config>,
    pub(crate) hold: Hold,
    pub(crate) uncertain_write: UncertainWrite,
    pub(crate) timer: bool,
    pub(crate) lifecycle: Lifecycle,
    /// The tunables that an operator requested.
    pub(crate) tunables: Option<Tunables>,
    /// The last error of the database that still matters.
    pub(crate) retry_reason: Option<String>,
    pub(crate) waiting: Option<WaitReason>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operation {
    Fence(Plan),
    Write { index: u64, cluster: Box<ClusterState> },
    Configure(Box<Config>),
}

/// A generation to be declared, once the database is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// The sync takes over.
    ReplacePrimary,
    /// The primary chooses a new sync.
    ReplaceSync,
    /// A singleton primary gets its first sync.
    NormalMode,
}

/// The operations that are suspended until the timer fires or a newer state arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hold {
    Nothing,
    /// Fences and writes.
    Declaring,
    /// Those, and lifting a fence.
    Everything,
}

/// Whether this peer has a write with an unknown outcome that may still be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UncertainWrite {
    None,
    /// It has one at this index.
    At(u64),
    /// An earlier process of this peer may have left one, at any index.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    Running,
    Stopping,
    /// Stopped, or failed for good.
    Exited,
}

/// The condition that a peer waits for. Most texts continue the words "waiting for".
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum WaitReason {
    #[error("a second peer, to start the cluster")]
    SecondPeer,
    #[error("the first peer, to start the cluster")]
    FirstPeer,
    #[error(
        "an operator: there is no cluster state, but this volume was part of generation {0}; restore the state, or remove \
         the volume of every peer to start over"
    )]
    StateLost(u64),
    #[error(
        "an operator: the cluster state is of generation {found}, this volume was part of generation {saved}; restore the \
         newer state, or give this peer an empty volume"
    )]
    OlderState { found: u64, saved: u64 },
    #[error("an operator: the cluster's only peer {0} is gone; bring its volume back, no other has the data")]
    SingletonLost(PeerId),
    #[error("the primary that replaced this peer, to be added to the asyncs")]
    Deposed,
    #[error("the primary, to be added to the asyncs")]
    Primary,
    #[error("the end of the freeze: {0}")]
    Freeze(String),
    #[error("another peer that could become the sync")]
    Async,
    #[error("peer is not caught up: its log ends at {own}, generation begins at {needed}")]
    NotCaughtUp { own: String, needed: String },
    #[error("database is offline")]
    Offline,
    #[error("an operator: the cluster's initial log position {position:?} is malformed: {reason}")]
    Malformed { position: String, reason: String },
    #[error("the database to stop acknowledging: {0}")]
    Fence(String),
    #[error("discoverd, whose response to a write was lost")]
    Uncertain,
    #[error("the newer cluster state, which another peer wrote")]
    Newer,
}

impl State {
    /// A peer that just started, its database stopped.
    pub fn new(me: LocalPeer, volume: Volume) -> Self {
        Self {
            me,
            volume,
            view: None,
            role: Role::Unknown,
            operation: None,
            ticket: 0,
            applied: None,
            failed: None,
            hold: Hold::Nothing,
            uncertain_write: UncertainWrite::Unknown,
            timer: false,
            lifecycle: Lifecycle::Running,
            tunables: None,
            retry_reason: None,
            waiting: None,
        }
    }

    pub fn me(&self) -> &LocalPeer {
        &self.me
    }

    pub fn role(&self) -> Role {
        self.role
    }

    /// The cluster's state as it was last seen or written, with its index.
    pub fn cluster(&self) -> Option<(u64, &ClusterState)> {
        let view = self.view.as_ref()?;
        Some((view.index, view.cluster.as_ref()?))
    }

    /// The registered peers, oldest first; `None` before they are known.
    pub fn peers(&self) -> Option<&[Instance]> {
        self.view.as_ref().map(|view| view.peers.as_slice())
    }

    /// Returns the error of the last attempt to configure the database, if it failed.
    pub fn retry_reason(&self) -> Option<&str> {
        self.retry_reason.as_deref()
    }

    /// Describes what the peer waits for.
    pub fn waiting_for(&self) -> Option<String> {
        self.waiting.as_ref().map(WaitReason::to_string)
    }

    /// Returns the database's confirmed configuration, or `None` while it changes.
    pub fn applied(&self) -> Option<&Config> {
        self.applied.as_ref()
    }

    /// Whether the peer has left its cluster, or failed.
    pub fn has_exited(&self) -> bool {
        self.lifecycle == Lifecycle::Exited
    }

    pub(crate) fn registered_peers<'a>(&'a self, view: &'a View) -> Peers<'a> {
        Peers::new(&self.me.key, &view.peers)
    }

    /// Whether the database runs with a confirmed configuration.
    pub(crate) fn is_database_running(&self) -> bool {
        self.applied.as_ref().is_some_and(|config| config.role.runs())
    }

    pub(crate) fn same(&self, one: &Option<Config>, other: &Config) -> bool {
        one.as_ref().is_some_and(|one| same(one, other, &self.me.key))
    }
}
