//! The contents of backups and exports. `flynn-archive` reads and writes their tar files.
//!
//! [`complete`] defines the members of a cluster backup, and [`cluster`] those that earlier clients write. [`BackupFile`] reads both.
//! [`postgres`] has the commands that dump and load one database.
//! [`restore`] is the protocol between the client and a restore job. [`runner`] chooses the image for a restored slug.
//! [`redirect`], [`row_counts`] and [`uptime`] have the decisions that the restores of an app and of a single database share.
//!
//! **Invariant:** the backups of earlier releases still restore, and an earlier release refuses a complete backup.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod complete;
mod file;
pub mod postgres;
pub mod redirect;
pub mod restore;
pub mod row_counts;
pub mod runner;
pub mod uptime;

pub use file::{BackupError, BackupFile};
