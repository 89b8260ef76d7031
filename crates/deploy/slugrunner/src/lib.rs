//! Runs slugs: reads an app's process types and starts them.
//!
//! Builds also use [`ProcessConfig::read`], so that a release has exactly the types that can be started. [`start`] is
//! `/runner/init`, the entry point of every job of a slug.
//!
//! **Invariant:** the runner replaces itself with the command, which therefore gets the signals and sets the exit
//! status.

#![forbid(unsafe_code)]

mod procfile;
mod start;

pub use procfile::{ProcessConfig, ProcessConfigError};
pub use start::{StartError, start};
