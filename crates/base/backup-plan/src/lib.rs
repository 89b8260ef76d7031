//! Decides what happens to backups and archived logs, and in which order. It does no I/O and has no clock of its own.
//!
//! [`copies`] saves, proves and deletes the copies of databases, volumes and the platform. [`logs`] archives the logs of
//! database servers. Both are written against traits of effects, whose methods decide nothing. `flynn-backups` implements the
//! traits with SQL, hosts and a bucket. The simulator in `tests` implements them in memory, and adds crashes, deposed
//! controllers, late requests, lost objects, outages, full disks and failovers.
//!
//! An effect may fail after it has happened, and may happen minutes after its controller was replaced. Errors are
//! [`std::io::Error`] with a sentence for the user.
//!
//! **Invariant:** every copy and every second that is offered restores exactly its writes, from the bucket alone.
//! **Invariant:** the failure of one database or volume changes no copy of another item.
//! **Invariant:** the last good copy of an item is never deleted while the item exists.
//! **Invariant:** once faults stop, every task ends, and every file that has no use is deleted. The one exception is a late
//! file for a copy whose record is gone: that of an audit, or of a deposed controller whose backup is more than a day old.

#![forbid(unsafe_code)]

mod clock;
pub mod copies;
pub mod logs;

pub use clock::Clock;
