//! The metrics and logs of apps and hosts, as the API shows them.
//!
//! ```text
//! router's counters, control groups ─► daemon: files of sums and peaks ─┐
//!                      job output ───► logmux: recent files, archive ───┴─► controller: asks all hosts, merges, names the missing
//! ```
//!
//! Hosts store old metrics and logs, so these cost the database nothing and are recorded while the database is down. A log cursor is
//! a time, a sequence number and a host, so the same cursor continues a search on all hosts.
//!
//! The log aggregator keeps only the last lines of each app. For a follower that falls behind, it names the cursors between which
//! lines are missing, and the controller fetches these lines from the hosts (`api/log/gaps.rs`).
//!
//! **Invariant:** a chart or a search that lacks the data of a host names that host.

#![forbid(unsafe_code)]

mod api;
mod chart;
mod prometheus;
mod samples;

pub use api::endpoints;
pub use samples::{RecentRequests, recent_requests};
