//! Builds and runs slugs: an app's `/app` as a layer on top of the stack's image. Large directories get their own
//! layers.
//!
//! [`build`] runs in a job that knows only its receiver's URL (`flynn_types::build`). It fetches the code, runs
//! Heroku-compatible buildpacks, packs the result and reports the process types.
//!
//! [`start`] is `/runner/init`, the entry point of a slug's jobs. Both use [`ProcessConfig::read`], so a release has
//! exactly the process types that can be started.
//!
//! **Invariant:** the runner replaces itself with the command, which gets the signals and sets the exit status.
//! **Invariant:** app and buildpack code runs as the user `flynn`, which cannot read the receiver's URL.
//! **Invariant:** builds of equal code that produce equal files produce equal layers, unless they reuse earlier ones.

#![forbid(unsafe_code)]

mod builder;
mod buildpack;
mod cache;
mod dirs;
mod download_failure;
mod encoding;
mod error;
mod files;
mod hook;
mod layers;
mod output;
mod patch;
mod processes;
mod procfile;
mod resource_limits;
mod runner;
mod slugignore;
mod ssh;
mod user;
mod workspace;

pub use builder::build;
pub use dirs::BuildDirs;
pub use error::BuildError;
pub use procfile::{ProcessConfig, ProcessConfigError};
pub use resource_limits::exceeded_limits;
pub use runner::{StartError, start};
