//! What a person's machine knows about clusters and apps.
//!
//! [`Config`] is the file with the clusters, `~/.flynnrc`; [`Git`] runs `git`; [`choose`] says which cluster and which app
//! a command is about.
//!
//! **Invariant:** the file has keys in it: it is readable by its owner only, and is replaced whole or not at all.
//! **Invariant:** keys that this version does not know survive.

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
