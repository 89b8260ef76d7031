//! The daemon's state on disk: jobs, volumes and a few documents, in one redb file.
//!
//! One thread batches the writes: callers mark jobs as changed, and the thread commits their newest versions and
//! notifies the waiters. So an earlier version never overwrites a later one, and a burst of changes costs one sync.
//!
//! **Invariant:** no change is acknowledged before it is synced. **Invariant:** a damaged file is moved aside with a
//! time stamp and named in the log, never silently replaced.

mod database;
mod persister;
mod volumes;

pub use database::{Database, StoreError};
pub(crate) use persister::Persister;
