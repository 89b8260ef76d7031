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
//!
//! # How jobs are scheduled
//!
//! ```text
//! discovery ┐                                    ┌─► hosts: start, stop, list, check
//! hosts     ├─ events ─► World ─► plan ─ actions ┼─► controller: jobs, volumes, scale requests
//! controller┤              ▲                     └─► results ─┐
//! routers   ┘              └──────────── events ◄─────────────┘
//! ```
//!
//! * A plan examines only the formations, jobs and hosts that events have touched since the last plan.
//! * The leader's requests carry its term. Hosts do not reject earlier terms yet.
//! * After a job's third crash in a row, or after 30 s without a suitable host, the scheduler adds the reason to the
//!   scale request as an event. `flynn scale` and deployments fail with that reason.
//! * Omni jobs with volumes are replaced one host at a time (`plan::rolling`). The worker scales the new release up and
//!   the old release to 0, and the scheduler sets the pace.
//! * An app without requests sleeps: its counts stay, but its web types want no jobs (`apply::sleep`).
//! * Router events arrive through the API of each host (`GET /host/router/events`), so firewalls between hosts need not
//!   open the routers' own port.
//! * A router that has the same routes and backends as the previous router sends only a digest of them. The world keeps
//!   one bit per router for each route and backend. A larger cluster therefore adds little traffic and memory.
//!
//! # The simulator
//!
//! The simulator in `tests` replays the same random histories in every run. `PROPTEST_RNG_SEED` selects other
//! histories, and `PROPTEST_CASES` sets their number. Histories that once failed are kept as regression tests.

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
