//! MongoDB as an appliance. [`run`] runs a peer, which is one member of a replica set, with its HTTP API.
//!
//! The servers elect their primary themselves, so sirenia's state machine has no part here. The primary's peer adds and
//! removes members, and publishes the set in the shape of sirenia's cluster state, which deployments and drains read. The
//! *sync* of that state is merely one of the voting secondaries: either of them may acknowledge a write, or win an election.
//!
//! A member's host name is `PEER_ID.SERVICE.discoverd`. It belongs to the volume, so a new address needs no reconfiguration.
//!
//! **Invariant:** a reconfiguration changes one member and is not forced, so that MongoDB keeps every write that a majority
//! has acknowledged. The one exception is an operator's decision to continue with a single survivor.
//! **Invariant:** a member gets its vote only after it has caught up, and loses it only to such a member.
//! **Invariant:** only the peer that wrote the first cluster state initiates a set, and only on an unused volume.

#![forbid(unsafe_code)]

mod api;
mod archive;
mod connection;
mod driver;
mod dump;
mod error;
mod host;
mod limits;
mod peer;
mod plan;
mod replica_set;
mod roles;
mod server;
mod settings;
mod tenants;

pub use connection::Connection;
pub use error::MongoError;
pub use host::UnsupportedHost;
pub use peer::{RunError, rules, run};
pub use settings::Settings;

/// The server's port. The peer's API is on the next one.
pub const PORT: u16 = 27017;
