//! Makes, stores and proves the cluster's backups, and archives the logs of its databases. `flynn-backup` has their formats.
//!
//! # The life of a backup
//!
//! ```text
//! job: pg_dumpall ─┐                        ┌─► client: verifies, writes a file
//! peers: dumps ────┼─► controller: archive ─┼─► a host's disk ────┐
//! hosts: volumes ──┘                        └─► age ─► bucket ────┴─► read back ─► scratch servers ─► good
//! primaries: logs, base copies ─► controller ─► age ─► bucket ─► job: replay to a time ─► dump ─► new resource
//! ```
//!
//! `schedule` takes each backup through `archive`, `location`, `proof` and `retention`, and `log_archive` copies the logs. A lock in
//! the database chooses one controller for each of these two tasks.
//!
//! Everything streams through the controller, so no other component has the destination's credentials and key. Every way of
//! restoring one database ends as a dump that a new tenant loads, as a clone does ([`dump_of`]). A bootstrap holds the apps'
//! formations back until it has sent their databases and volumes to the controller.
//!
//! Earlier clients run only `pg_dumpall` in the platform's server. For them, our `pg_dumpall` appends each tenant's dump as rows of
//! the controller's table `saved_dumps`. After a bootstrap from such a backup, `flynn-instances` loads and deletes those rows.
//!
//! **Invariant:** a backup is good only after all of it was read back, and its databases were restored and counted.
//! **Invariant:** the last good backup is never deleted.

#![forbid(unsafe_code)]

mod api;
mod archive;
mod archived_log;
mod exclusive;
mod failure;
mod job;
mod location;
mod log_archive;
mod members;
mod proof;
mod queries;
mod retention;
mod row_counts;
mod schedule;
mod source;
mod system_apps;
mod tasks;
mod warnings;

pub use api::endpoints;
pub use source::dump_of;
pub use tasks::tasks;
