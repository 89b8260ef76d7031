//! Turns running host daemons into a cluster.
//!
//! A [`Manifest`] is a list of steps. [`bootstrap`] runs them in order and records them in a [`State`] file, where each
//! step finds the work of earlier runs. Running it again completes an interrupted bootstrap and leaves a finished one
//! unchanged. An `action` sees only its step's `context` and returns an outcome, which `run` records. The same steps
//! restore a backup: `backup` supplies the old cluster's values. From a bucket, `download` gets the copies that belong to a
//! time, and `restore_plan` decides which databases replay their archived logs.
//!
//! **Invariant:** every secret, id and volume name is on disk before it is used.
//! **Invariant:** secrets go to the state file, to releases and nowhere else, unless the caller asks to see them.
//!
//! # How a cluster begins
//!
//! ```text
//! manifest ─► step by step ─► hosts: first jobs (database, controller, scheduler), started directly
//!    │            │      └──► controller: the same as apps, then all other apps; the scheduler starts those
//!    ▼            ▼
//! templates ◄─ state file: every id, secret and volume, written before it is used
//! ```
//!
//! The manifest gives the order, and the catalogue fills in the apps. Each step inspects the cluster before it acts.
//! Once a scheduler leads, that scheduler adopts the jobs that were started directly, and recognises them by the
//! metadata that every job of an app carries.

#![forbid(unsafe_code)]

mod action;
mod add_command;
mod backup;
mod cluster;
mod components;
mod context;
mod domain;
mod download;
mod error;
mod manifest;
mod options;
mod records;
mod report;
mod restore_images;
mod restore_plan;
mod run;
mod sql_dump;
mod state;
mod step;
mod template;

pub use add_command::add_command;
pub use error::Error;
pub use manifest::Manifest;
pub use options::{BucketSource, Options, RestoreTime};
pub use report::{Format, Report};
pub use run::bootstrap;
pub use state::State;
pub use step::Step;

/// The manifest of a whole cluster.
pub const STANDARD_MANIFEST: &str = include_str!("../manifest.json");
