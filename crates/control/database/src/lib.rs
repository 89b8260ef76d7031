//! Connections of the system components to the cluster's PostgreSQL.
//!
//! [`options_from_vars`] reads the database's address, and [`pool`] keeps connections to it. [`acquire`] and [`begin`]
//! take one and retry during a failover, [`listen`] receives notifications, and [`wait_writable`] waits at startup
//! until the database accepts writes. [`migrate_alone`] and [`apply_migration`] migrate a component's schema.
//! [`encryption`] has the keys for the secrets in the controller's database, and [`tasks`] has its background tasks.
//! [`inventory`] reads its records about volumes, databases and their copies.
//!
//! **Invariant:** a pool never hands out a connection to a read-only server, such as a deposed primary. It closes such
//! connections, and callers wait until the name resolves to the new primary.
//! **Invariant:** a pool never hands out a connection with an open transaction.
//! **Invariant:** a connection of a pool or of [`connect`] fails within half a minute after its server has vanished.

#![forbid(unsafe_code)]

pub mod encryption;
pub mod inventory;
mod leader;
mod liveness;
mod migrate;
mod options;
pub mod owners;
mod pool;
mod reuse;
pub mod saved_dumps;
pub mod tasks;
mod trim;

pub use liveness::connect;
pub use migrate::{apply_migration, migrate_alone};
pub use options::{OptionsError, options_from_vars};
pub use pool::{acquire, begin, begin_with, close, listen, pool, pool_with, wait_writable};
