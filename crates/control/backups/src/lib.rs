//! Makes, stores and proves the cluster's backups, and archives the logs of its databases. `flynn-backup` has their formats.
//!
//! # The life of a backup
//!
//! ```text
//! job: pg_dumpall ─┐                ┌─► one archive ─► client: verifies, writes a file
//! peers: dumps ────┼─► controller ──┼─► a file for each item ─► a host's disk ──┐
//! hosts: volumes ──┘                └─► a file for each item ─► age ─► bucket ──┴─► read back ─► scratch servers ─► good
//! primaries: logs, base copies ─► controller ─► age ─► bucket ─► job: replay to a time ─► dump ─► new resource
//! ```
//!
//! An *item* is a database, a volume, or the platform. A stored backup makes one *copy* of each item, which is saved, proven,
//! kept and reported on its own. The state of the backup is that of the platform's copy. `stored_data` opens a single copy, or
//! joins the copies into one archive again.
//!
//! `flynn-backup-plan` decides what is saved, marked and deleted, and in which order. `driver` carries out its effects through
//! `items`, `location` and `proof`. `tasks` runs the plan of copies, and `log_archive` that of logs. A lock in the database chooses
//! one controller for each of these two tasks. `log_gaps` reports the times that an archived log lacks.
//!
//! The copy of a volume is a tar file. In a bucket, `large_volumes` keeps snapshots of restic instead, which `restic_job` runs.
//!
//! Everything streams through the controller, so no other component has the destination's credentials and key. Every way of
//! restoring one database ends as a dump that a new tenant loads, as a clone does ([`dump_of`]). A bootstrap holds the apps'
//! formations back until it has sent their databases and volumes to the controller.
//!
//! A lost cluster goes back to any time with the bucket alone: `log_index` writes the records of the logs there, interim copies
//! save the platform between backups, and `inherited_log` replays the logs in the new cluster.
//! `replay_proof` tries a replay weekly.
//!
//! Earlier clients run only `pg_dumpall` in the platform's server. For them, our `pg_dumpall` appends each tenant's dump as rows of
//! the controller's table `saved_dumps`. After a bootstrap from such a backup, `flynn-instances` loads and deletes those rows.
//!
//! **Invariant:** a copy is good only after all of it was read back, and its databases were restored and counted.
//! **Invariant:** the failure of one database or volume changes no copy of another item.
//! **Invariant:** the last good copy of an item is never deleted while the item exists.

#![forbid(unsafe_code)]

mod api;
mod archive;
mod archived_log;
mod copies;
mod damage;
mod driver;
mod exclusive;
mod failure;
mod inherited_log;
mod interim;
mod items;
mod job;
mod large_volumes;
mod location;
mod log_archive;
mod log_gaps;
mod log_index;
mod logged_databases;
mod omissions;
mod proof;
mod queries;
mod replay_proof;
mod restic_job;
mod schedule;
mod source;
mod stored_data;
mod system_apps;
mod tasks;
mod warnings;

pub use api::endpoints;
pub use source::dump_of;
pub use tasks::tasks;
