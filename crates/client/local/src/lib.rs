//! Local configuration of clusters and apps.
//!
//! [`Config`] is `~/.flynnrc`, [`Git`] runs `git`, and [`select`] finds the cluster and app that a command applies to.
//!
//! **Invariant:** the file holds secrets: only its owner can read it, and it is replaced atomically.
//! **Invariant:** TOML keys that this version does not know are preserved.

#![forbid(unsafe_code)]

mod choice;
mod config;
mod conflict;
mod file;
mod git;

pub use choice::{Choice, NoApp, NoCluster, Wish, choose};
pub use config::{Cluster, Config};
pub use conflict::Conflict;
pub use file::FileError;
pub use git::{Git, GitError, Remote};
