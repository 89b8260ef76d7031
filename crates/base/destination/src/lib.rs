//! The place outside of a cluster where its backups are: a folder in a bucket of S3, Google or Azure.
//!
//! [`Bucket`] reads and writes it, and [`streams`] connects it to code that blocks, such as compression.
//!
//! **Invariant:** everything in the bucket is encrypted and authenticated.
//! **Invariant:** an object appears only when its stream has ended without an error.
#![forbid(unsafe_code)]

mod bucket;
pub mod names;
mod providers;
pub mod streams;

pub use bucket::Bucket;
