//! The API of sleep and autoscaling, and the autoscaler. Sleep itself is the work of routers and schedulers.
//!
//! ```text
//! routers ─► scheduler: requests in flight ─┐
//! hosts: CPU time of jobs ──────────────────┼─► figures ─► policy ─► resize: a scale request, or a deployment's counts
//! the app: length of its queue ─────────────┘
//! ```
//!
//! One controller at a time runs the autoscaler. It keeps the recent figures only in memory, so its successor adds jobs at once,
//! but removes none until it has watched the app for a while.
//!
//! A new scale request cancels the pending one, on which a deployment waits. During a deployment, the autoscaler therefore only
//! raises the counts at which the deployment aims, and the worker starts those jobs.
//!
//! **Invariant:** a missing figure never removes a job.
//! **Invariant:** a process type that is scaled to zero stays stopped.

#![forbid(unsafe_code)]

mod api;
mod autoscaler;
mod figures;
mod policy;
mod resize;
mod table;

pub use api::endpoints;
pub use autoscaler::task;
