//! The inputs and outputs of the state machine.

use flynn_types::discoverd::Instance;
use flynn_types::sirenia::{ClusterState, Config, Tunables};
use flynn_types::time::GoTime;

/// A complete snapshot of the service in discoverd. Unlike with per-peer events, losing one does no harm.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    /// The registered peers, in any order.
    pub peers: Vec<Instance>,
    /// Index of the state's last write, 0 when there never was one.
    pub index: u64,
    pub cluster: Option<ClusterState>,
    /// The time of the snapshot. It is only recorded, never compared.
    pub at: GoTime,
}

/// Identifies an operation, so that the result of a cancelled one can be ignored.
pub type Ticket = u64;

/// Why a state was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFailure {
    /// Certainly not written: the index is no longer the current one.
    Refused,
    /// The response was lost. The write may have been applied, and **may still be applied later**.
    Uncertain,
}

/// Why a database was not fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceFailure<P> {
    /// It does not run. Nothing changed.
    Offline,
    /// Its log ends at this position, before the required one. Nothing changed.
    Behind(P),
    /// Whether it is fenced is unknown.
    Failed(String),
}

/// An input of the state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Event<P> {
    Discovered(Box<View>),
    /// The result of [`Effect::Fence`].
    Fenced(Ticket, Result<P, FenceFailure<P>>),
    /// The result of [`Effect::Write`]: the new index.
    Written(Ticket, Result<u64, WriteFailure>),
    /// The result of [`Effect::Configure`].
    Configured(Ticket, Result<(), String>),
    /// The delay of [`Effect::Retry`] has passed.
    Timer,
    /// An operator changes the tunables. Only the primary accepts this, and only with a higher version.
    Tune(Tunables),
    /// The peer must leave its cluster. The machine does nothing else from then on.
    Stop,
}

/// An action for the driver. Effects are performed in order.
///
/// At most one of `Fence`, `Write` and `Configure` is in flight. A new one cancels the previous one at any point, and
/// the previous result is ignored.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect<P> {
    /// Stores the generation durably on the volume before any later effect. [`crate::State::new`] gets it after a
    /// restart.
    SaveGeneration(u64),
    /// Fences the database until the next `Configure`: a primary acknowledges no commit, and a standby receives nothing
    /// from its upstream. The result is the log's final position.
    ///
    /// A database whose log ends before `at_least` is left as it is.
    Fence { ticket: Ticket, at_least: P },
    /// Writes the state if its index is still this one, and makes `leader` (an instance's id) the service's leader.
    Write { ticket: Ticket, index: u64, cluster: Box<ClusterState>, leader: String },
    /// Applies the configuration to the database and lifts any fence.
    Configure { ticket: Ticket, config: Box<Config> },
    /// Sends [`Event::Timer`] after [`crate::RETRY_DELAY`]. At most one timer runs at a time.
    Retry,
    /// Deregisters the peer, whose database has stopped.
    Deregister,
    /// The peer must exit with this message.
    Fail(&'static str),
}
