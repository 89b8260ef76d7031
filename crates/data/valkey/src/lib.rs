//! Valkey as an appliance: the Redis server of one app. [`run`] runs a peer with its HTTP API.
//!
//! Valkey replicates asynchronously, so the promise is weaker than PostgreSQL's: a planned switch-over loses nothing, a
//! failure may lose the last seconds, and a write that `WAITAOF 1 1` has confirmed survives the loss of one host.
//!
//! Replication offsets do not survive a restart. A peer's position is therefore only a generation: the newest one in which
//! it was the primary, or the sync with all of the primary's data on disk.
//!
//! **Invariant:** a primary accepts writes only after its sync has stored the current generation as its position.
//! **Invariant:** only a peer's downstream can acknowledge its writes: each link has a user that is named after both ends.
//! **Invariant:** a standby is a replica from its start. Valkey serves no copy while its own link is down, so an empty
//! standby cannot empty its downstream.

#![forbid(unsafe_code)]

mod connection;
mod database;
mod departure;
mod error;
mod hand_over;
mod monitor;
mod passwords;
mod peer;
mod repair;
mod settings;
mod tenant;
mod write_gate;

pub use connection::Connection;
pub use error::ValkeyError;
pub use peer::{RunError, rules, run};
pub use settings::Settings;

/// The server's port. The peer's API is on the next one.
pub const PORT: u16 = 6379;
