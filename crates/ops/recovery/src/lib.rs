//! `flynn-host recover`: makes the survivor of a cluster that has lost its majority a cluster of one host.
//!
//! The daemon's part ([`api`]) gives the host a new secret and a Raft cluster of its own. The command's part ([`Survivor`])
//! lists the [`Losses`], and then promotes the database, restarts the platform and gives up the data of the lost hosts.
//!
//! `flynn-host database` is for a cluster that has its majority, and has only lost peers of one database server. A [`Promotion`]
//! continues with a surviving peer, and an [`Abandonment`] replaces a server without any by an empty one.
//!
//! **Invariant:** the lost hosts are locked out before the survivor changes anything.
//! **Invariant:** every step is safe to repeat, and the daemon remembers an unfinished recovery.
//!
//! # Locking the lost hosts out
//!
//! The survivor appends a membership of one node, with a new id, to its Raft log. When the survivor later refuses a
//! join request, the refusal carries a value that is derived from the old secret. A returning host recognises that
//! value, and retires.

#![forbid(unsafe_code)]

pub mod api;
mod losses;
mod lost_server;
mod remains;
mod steps;
mod survivor;

pub use losses::Losses;
pub use lost_server::{Abandonment, Promotion};
pub use survivor::Survivor;
