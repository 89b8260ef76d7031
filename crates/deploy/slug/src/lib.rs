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
//!
//! # Buildpacks and stacks
//!
//! The built-in buildpacks in `buildpacks/` are shell scripts with Heroku's three hooks. The file `order` says in which
//! sequence they are tried. Buildpacks run in the image `slugbuilder`, and the app runs in `slugrunner`. Both have the
//! parts of `images/stack.toml` that the file `parts` selects. Recipes whose names end in `-24` are the older stack, on which apps stay until they ask to move.
//! `script/test-buildpacks` builds and runs `examples/` and `test/apps/` in the real images, without a cluster.
//!
//! # Layers
//!
//! A build reuses the layers that have not changed. Files in a layer get the modification time of the newest source
//! file, or the time of the build if that commit was built before. During the build, the files have the current time,
//! because some tools compare times.
//!
//! A build leaves its cache and its untouched large folders in one directory, the workspace. The host keeps the job's
//! scratch file system with only that directory (`rootfs::workspaces` in `flynn-volume`). When a large folder changes,
//! the difference becomes a layer with whiteouts above the folder's own layer (`patch`).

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
mod stack_parts;
mod user;
mod workspace;

pub use builder::build;
pub use dirs::BuildDirs;
pub use error::BuildError;
pub use procfile::{ProcessConfig, ProcessConfigError};
pub use resource_limits::exceeded_limits;
pub use runner::{StartError, start};
