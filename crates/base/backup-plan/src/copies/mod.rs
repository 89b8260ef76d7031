//! The life of the copies of databases, volumes and the platform.
//!
//! ```text
//! schedule ─► run: record ─► write ─► prove ─► mark
//!          └► expiry: delete the file ─► its mark ─► its record
//! ```

pub mod audit;
mod due;
mod effects;
mod expiry;
pub mod interim;
mod record;
mod retention;
mod run;
pub mod schedule;

pub use effects::{Cluster, Items, Places, Precision, Records, Run, Verdict};
pub use record::{BackupLocation, DAMAGED, FileName, INTERRUPTED, MISSING, NO_ROOM, Record, StoredCopy, with_archives};
pub use run::is_unwanted;
