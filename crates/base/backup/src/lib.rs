//! The contents of backups and exports. `flynn-archive` reads and writes their tar files.
//!
//! [`cluster`] defines the members of a cluster backup, and [`postgres`] has the commands that dump and load one database.
//! [`restore`] is the protocol between the client and a restore job. [`runner`] chooses the image for a restored slug.
//!
//! **Invariant:** members keep the names and formats of earlier releases, so that every backup still restores.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod postgres;
pub mod restore;
pub mod runner;
