//! Slugs at run time: what an app's folder declares about its processes, and how they
//! are started.
//!
//! [`Declared::read`] is used by builds as well, so that a release has exactly the types that can be started.
//! [`start`] is `/runner/init`, the entry point of every job of a slug.
//!
//! **Invariant:** the process that starts a job becomes the job: signals and exit status are the command's own.

#![forbid(unsafe_code)]

mod declared;
mod start;

pub use declared::{Declared, DeclaredError};
pub use start::{StartError, start};
