//! The client of a whole cluster, for daemons and for the operator's commands.
//!
//! [`Cluster`] finds the hosts, the controller and the status service through discoverd, so it works without a router.
//!
//! **Invariant:** nothing is cached, so every call sees the cluster as it is now.

#![forbid(unsafe_code)]

mod cluster;
mod health;
mod host;
mod leadership;
mod releases;

pub use cluster::{Cluster, ClusterError};
pub use host::Host;
pub use leadership::Leadership;
pub use releases::{HostReleases, UPDATE_SERVICE, UpdateProgress};
