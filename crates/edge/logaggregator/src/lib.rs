//! The log aggregator: the last log lines of every app, in memory, from all hosts.
//!
//! [`serve`] runs it. `ingest` receives messages from the log muxes of hosts, `store` keeps them in one channel per
//! app, `reader` iterates over them for one client, `api` serves HTTP, and `snapshot` loads the leader's messages at
//! startup.
//!
//! **Invariant:** memory is bounded: by messages for each app, by bytes for all of them; a slow reader holds one batch.
//! **Invariant:** a cursor never covers a message that did not arrive, so a host that resumes after it loses nothing.
//! **Invariant:** a message that arrives again changes nothing.
//!
//! # Followers that fall behind
//!
//! When a follower has missed lines, the aggregator names the two cursors between which the lines are missing. The
//! controller then fetches these lines from the hosts.

#![forbid(unsafe_code)]

mod api;
mod frames;
mod ingest;
mod message;
mod query;
mod reader;
mod serve;
mod snapshot;
mod store;

pub use api::rules;
pub use serve::{Config, Discovery, serve};
