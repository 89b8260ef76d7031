//! The archive of the logs of PostgreSQL and MariaDB.
//!
//! A *series* is a log without a gap, in *pieces*, with the *base copies* of the server that were made meanwhile. [`Archiver`]
//! adds to it, and [`Upkeep`] compares it with the bucket and deletes from it. [`times`] says what it restores, and [`index`]
//! when its records are written to the bucket.
//!
//! An object is uploaded before it gets its record, and no time needs it for an hour before it is deleted.

mod archiver;
mod effects;
pub mod gaps;
pub mod index;
mod record;
pub mod times;
mod upkeep;

pub use archiver::Archiver;
pub use effects::{Archive, Servers};
pub use record::{Addition, Archived};
pub use upkeep::{KEPT_TIME, Upkeep, check_objects};
