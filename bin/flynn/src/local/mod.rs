//! Local configuration of clusters and apps.
//!
//! [`Config`] is `~/.flynnrc`, [`Git`] runs `git`, and [`select`] finds the cluster and app that a command applies to.
//!
//! **Invariant:** the file holds secrets: only its owner can read it, and it is replaced atomically.
//! **Invariant:** TOML keys that this version does not know are preserved.

mod config;
mod conflict;
mod file;
mod git;
mod selection;

pub(crate) use config::{Cluster, Config};
pub(crate) use conflict::Conflict;
pub(crate) use file::FileError;
pub(crate) use git::{Git, GitError, Remote};
pub(crate) use selection::{AppSelectionError, ClusterSelectionError, Selection, Selector, select};

/// Replaces the characters that would make a name a path.
pub(crate) fn file_name(name: &str) -> String {
    let separators: &[char] = if cfg!(windows) { &['/', '\\', ':'] } else { &['/'] };
    name.replace(separators, "_")
}
