//! PostgreSQL as an appliance.
//!
//! [`Postgres`] is the database that [`flynn_sirenia::Peer`] drives: one server on one volume, which is a primary, a
//! standby or stopped. [`run`] runs a peer with its HTTP API; [`provider`] provisions databases for apps.
//! [`LocalPooler`] keeps the connections of a host's apps open while the primary changes.
//!
//! **Invariant:** a primary with a sync never acknowledges a commit before the sync has it on disk, not even at
//! startup.
//! **Invariant:** a database is created only for a new cluster; a volume that lost its database reports an error.
//! **Invariant:** only one server uses a volume, even if its peer has died: both hold the volume's lock.
//!
//! # Generations
//!
//! A generation is recorded as the name of a replication origin, which is replicated but never dumped. Before a standby
//! follows its upstream, the standby compares the generations of both servers. A standby discards diverged data only in
//! exchange for a complete copy that is further ahead. Each standby streams from a slot that is named after both peers.
//! One further slot keeps the log that the archive lacks (`archive_slot`).
//!
//! # Limits of apps
//!
//! The primary's peer also applies the limits of apps (`quota`). The peer refuses writes with triggers that no dump
//! shows, and limits the memory of the server's processes. To tell apps from the platform, the peer reads the
//! controller's tables.

#![forbid(unsafe_code)]

mod account;
mod archive_slot;
pub mod catalog;
mod configuration;
mod database;
mod divergence;
mod drain;
pub mod dump_header;
mod error;
mod limits;
mod log_archive;
mod logins;
mod lsn;
mod peer;
mod pooler;
mod primary;
mod programs;
pub mod provider;
mod quota;
mod server;
mod setup;
mod spare_sessions;
mod sql;
mod standby;
mod tenants;
mod timelines;
mod tls;
mod tunables;
pub mod upgrade;
mod volume_dir;
mod write_hold;

pub use account::Account;
pub use database::{Postgres, Settings};
pub use error::PostgresError;
pub use log_archive::replay_script;
pub use lsn::{InvalidLsn, Lsn, WalPosition};
pub use peer::{PeerConfig, RunError, rules, run};
pub use pooler::local::{LocalPooler, PoolerError};
pub use programs::{ProgramError, Programs};
pub use quota::{InvalidQuota, Quotas};
pub use server::ServerError;
pub use sql::{Passwords, SqlError};
pub use tunables::ServerSize;
pub use volume_dir::VolumeDirError;
