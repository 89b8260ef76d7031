//! Restarts the system jobs that the scheduler cannot restart. Used by every daemon's cluster monitor and by
//! `flynn-host fix`.
//!
//! The scheduler needs the controller, which needs its database, and all three are jobs themselves. [`missing`] finds
//! those that are down, with the earlier jobs that can be copied to restart them. The scheduler handles everything
//! else.
//!
//! **Invariant:** repair never stops a job or starts a component that is running, and it restarts a job with data on
//! the same host and volumes.

#![forbid(unsafe_code)]

mod backoff;
mod components;
mod error;
mod fix;
mod monitor;
mod plan;
mod restart;
mod view;

pub use backoff::{Conditions, RestartBackoff};
pub use error::Error;
pub use fix::{Fix, fix};
pub use monitor::{SERVICE, monitor};
pub use plan::{Component, DownComponent, Restart, missing};
pub use view::View;
