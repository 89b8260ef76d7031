//! The node: jobs and their state, and the host API.
//!
//! [`Host`] is the entry point: the daemon gives it its [`HostComponents`], serves [`Host::router`], and calls
//! [`Host::restore`]. Containers, volumes, logs and network have crates of their own.
//!
//! **Invariant:** a job that was accepted is on disk, and its task is started by this daemon or by a later one.
//! **Invariant:** a final state never changes. **Invariant:** a job's resources are released before its `cleanup`
//! event.
//! **Invariant:** all tasks stop when the daemon shuts down; containers keep running.

#![forbid(unsafe_code)]

mod api;
mod attach;
mod config;
mod host;
mod jobs;
mod layers;
mod metrics;
mod rootfs;
mod settings;
mod stats;
mod store;
mod webhooks;

pub use api::rules;
pub use config::HostConfig;
pub use host::{DiskUsage, Host, HostComponents, HostResolver, Replacer};
pub use jobs::NetworkSlot;
pub use layers::LayerFetcher;
pub use rootfs::database_authority_file;
pub use settings::Settings;
pub use store::{Database, StoreError};
