//! MariaDB as an appliance: a MySQL server that many apps share. [`run`] runs a peer with its HTTP API.
//!
//! A primary acknowledges a commit when the sync has it in its relay log, on disk. The exception is a `KILL` of a
//! session that waits for the sync: MariaDB then reports success for the commits of its group, those of other apps included.
//! They are lost only if the primary fails before the sync has them.
//!
//! **Invariant:** a server starts read-only. It opens only with semi-synchronous replication on, unless it is a singleton.
//! **Invariant:** a fence or a stop ends a commit that waits for the sync only with SIGKILL. Turning semi-synchronous
//! replication off, or interrupting the wait, would acknowledge it.
//! **Invariant:** a sync applies its relay log before it takes over or reconnects. MariaDB itself would delete the log.
//! **Invariant:** only a peer's downstream can acknowledge its commits: each link has a user that is named after both ends.

#![forbid(unsafe_code)]

mod binary_log;
mod copy;
mod database;
mod drain;
mod error;
mod limits;
mod log_archive;
mod log_purge;
mod peer;
mod primary;
mod relay_log;
mod server;
mod settings;
mod sql;
mod standby;
mod tenants;

pub use error::MariaDbError;
pub use log_archive::REPLAY_SCRIPT;
pub use peer::{RunError, rules, run};
pub use settings::Settings;

/// The server's port. The peer's API is on the next one.
pub const PORT: u16 = 3306;

/// The generation in the table `flynn.generation`, and the sequence number of the last global transaction id (GTID).
type Position = flynn_sirenia::GenerationOffset<u64>;
