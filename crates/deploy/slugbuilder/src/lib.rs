//! Builds an app into a slug: `/app` as a layer on top of the stack's image. Large directories get their own layers.
//!
//! [`build`] runs in a job that knows only its receiver's URL (`flynn_types::build`). It fetches the code, runs
//! Heroku-compatible buildpacks, packs the result and reports the process types.
//!
//! **Invariant:** app and buildpack code runs as the user `flynn`, which cannot read the receiver's URL.
//! **Invariant:** builds of equal code that produce equal files produce equal layers.

#![forbid(unsafe_code)]

mod buildpack;
mod cache;
mod dirs;
mod encoding;
mod error;
mod files;
mod hook;
mod output;
mod processes;
mod resource_limits;
mod slug;
mod slugignore;
mod ssh;
mod steps;
mod user;

pub use dirs::Folders;
pub use error::BuildError;
pub use resource_limits::shortages;
pub use steps::build;
