//! The place outside of a cluster where its backups are: a folder in a bucket of S3, Google or Azure.
//!
//! [`Bucket`] reads and writes it, and [`streams`] connects it to code that blocks, such as compression. Each database and each
//! volume has files of its own there, which [`names`] lists. [`copies`] joins them into one backup again.
//! The files of a large volume are in a repository of [`restic`].
//! [`log_index`] describes the archived logs, and [`restore_point`] finds the copies that belong to a time.
//!
//! **Invariant:** everything in the bucket is encrypted and authenticated.
//! **Invariant:** an object appears only when its stream has ended without an error.
//! **Invariant:** the names of the objects are enough to find the newest usable copy of every item.
#![forbid(unsafe_code)]

mod bucket;
pub mod copies;
pub mod host_folder;
pub mod log_index;
pub mod members;
pub mod names;
mod providers;
pub mod restic;
pub mod restore_point;
pub mod streams;
mod upload;
mod writer;

pub use bucket::Bucket;
pub use writer::ArchiveWriter;
