//! High availability for database appliances: decides which peer is primary, sync and async, and configures each
//! database accordingly.
//!
//! [`next`] is the state machine of one peer: a pure function from its [`State`] and an [`Event`] to [`Effect`]s.
//! [`Peer`] drives it with a [`Discovery`] and a [`Database`], and [`api`] serves its status. The peers have no quorum
//! of their own: discoverd's compare-and-set on the cluster state decides. Replication is synchronous to one standby,
//! the *sync*.
//!
//! # Why no acknowledged commit is lost
//!
//! 1. A primary acknowledges a commit when its sync has it on disk. So every acknowledged commit is in two logs, the
//!    primary's and the sync's, and the cluster state names both peers. The exception is a PostgreSQL commit whose
//!    wait is cancelled: the server reports it as a success, with a warning.
//! 2. A peer fences its own database before it declares a generation: nothing is acknowledged or received after the
//!    position that it reads. Then it writes the state at the index that it last saw. So all commits acknowledged in
//!    earlier generations end at that position, `init_wal`. Commits that wait for a new sync may lie after it, and are
//!    acknowledged in the next generation.
//! 3. Only the recorded sync takes over, and only if its log reaches `init_wal` in the order of [`Position`]. As the
//!    sync, it also has every commit acknowledged since then.
//! 4. A write with an unknown outcome may still be applied. Its author does not resume as primary or sync until another
//!    of its writes succeeds or it sees a newer state. A restarted peer does not know which writes its previous process
//!    had in flight, so it rewrites the current state before it acts as primary or sync.
//! 5. A volume stores the newest generation that it was part of, and follows no older one.
//!
//! **Invariant:** [`next`] reads no clock and no socket, and `State` is all that it knows.
//! **Invariant:** the state is only ever written with the index at which it was read.
//! **Invariant:** no peer needs an operator to rejoin its cluster: a deposed one becomes an async.
//! **Invariant:** no new cluster starts on existing data: a used volume without a cluster state waits for an operator.
//!
//! # The life of a peer
//!
//! ```text
//! discoverd service ─► views ─► sirenia::next(state, event) ─► effects ─► fence │ write (compare-and-set) │ configure
//!  (state, instances)              pure, no clock                         the database of the peer's volume
//! ```
//!
//! The cluster state is the metadata of one discoverd service. The driver runs one operation at a time, and reports the
//! result to the state machine. The results of abandoned operations are ignored. The primary and the sync probe each
//! other's host, and deregister a partner that has vanished.
//!
//! # The simulator
//!
//! The simulator in `tests` breaks peers, networks and writes at random. For each safety rule, a test disables the rule
//! and checks that the simulator notices. `FLYNN_SIRENIA_SEEDS` sets the number of histories, and `FLYNN_SIRENIA_SEED`
//! sets the first seed.

#![forbid(unsafe_code)]

pub mod api;
mod appliance;
mod config;
mod declare;
mod disk;
pub mod driver;
mod event;
mod health;
pub mod log_archive;
mod log_hold;
mod machine;
mod position;
pub mod process;
mod service;
mod state;
mod switch_over;
pub mod tenants;
pub mod variables;
mod volume;

use std::time::Duration;

pub use appliance::{Appliance, ApplianceError, LocalServer, Membership, RunError};
pub use declare::continue_alone;
pub use disk::Disk;
pub use driver::{Backends, Database, Discovery, GenerationStore, Handle, Peer, PeerSnapshot, Views};
pub use event::{Effect, Event, FenceFailure, Ticket, View, WriteFailure};
pub use health::{Unhealthy, health};
pub use log_hold::LogHold;
pub use machine::next;
pub use position::{GenerationOffset, Position};
pub use service::{Service, ServiceViews};
pub use state::{LocalPeer, State, Volume};
pub use switch_over::{follow_switch_overs, is_leaving};
pub use volume::{VolumeError, VolumeFiles};

/// How long writes may wait for a new sync. This is longer than a failover. After that, an error tells an app more than silence.
pub const MAX_HOLD_DURATION: Duration = Duration::from_secs(15);

/// How long a primary that stops lets open transactions finish. This is short, because all other clients wait meanwhile.
pub const TRANSACTION_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// The delay before a failed operation is retried.
pub const RETRY_DELAY: Duration = Duration::from_secs(1);
