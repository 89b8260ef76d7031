//! The node: jobs and their state, and the host API.
//!
//! [`Host`] is the entry point: the daemon gives it its [`HostComponents`], serves [`Host::router`], and calls
//! [`Host::restore`]. Containers, volumes, logs and network have crates of their own.
//!
//! **Invariant:** a job that was accepted is on disk, and its task is started by this daemon or by a later one.
//! **Invariant:** a final state never changes. **Invariant:** a job's resources are released before its `cleanup`
//! event.
//! **Invariant:** all tasks stop when the daemon shuts down; containers keep running.
//!
//! # The start of a job
//!
//! ```text
//! PUT ─► record on disk ─► queue ─► supervisor gets ready         ┐
//!                                   root file system (layers)     ├─► configuration ─► "begin" ─► libcontainer
//!                                   network namespace, interface  ┘                                    │
//!                                                                          resumed ◄─ init waits ◄─────┘
//! ```
//!
//! A host accepts jobs at once, and starts a few at a time. System jobs have their own queue. The three preparations in
//! the middle run concurrently. If the daemon dies before it sends "begin", the supervisor exits. `flynn-container`
//! describes the remaining steps.
//!
//! # Metrics and logs
//!
//! ```text
//! router's counters, control groups ─► daemon: files of sums and peaks ─┐
//!                     job output ───► logmux: recent files, archive ────┴─► controller: asks all hosts, and merges
//! ```
//!
//! Hosts store old metrics and logs. The history therefore costs the database nothing, and is still recorded while the
//! database is down. The controller names each host that did not answer. A log cursor consists of a time, a sequence
//! number and a host, so the same cursor continues a search on all hosts.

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
