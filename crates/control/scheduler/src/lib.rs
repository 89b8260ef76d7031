//! Decides which jobs run on which hosts.
//!
//! [`World`] holds the known state of the cluster: it applies [`Event`]s and tracks what they changed. [`plan`]
//! compares the desired state with the current one and returns the [`Action`]s that close the gap. [`World::commit`]
//! records them as in flight, and their [`Response`](event::Response)s arrive as events.
//!
//! [`driver`] feeds a world from discovery, hosts, routers and the controller, and carries its plans out.
//!
//! **Invariant:** only `driver` uses a clock, a socket or randomness, so equal events give equal plans.
//! **Invariant:** only the leader starts and stops jobs, and only after every host has been listed or has timed out.
//! **Invariant:** a missing job is looked up, never assumed dead. It counts as stopped only if its host says so, or if
//! its host fails ten seconds of health checks while another host is healthy.

#![forbid(unsafe_code)]

mod action;
mod apply;
mod arena;
mod commit;
pub mod driver;
pub mod event;
mod host_job;
mod plan;
mod reason;
mod record;
mod time;
pub mod world;

pub use action::{Action, VolumeClaim};
pub use event::Event;
pub use plan::plan;
pub use reason::{Obstacle, Reason};
pub use time::Time;
pub use world::World;

#[cfg(test)]
mod tests;
