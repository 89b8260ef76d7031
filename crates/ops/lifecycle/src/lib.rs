//! Hosts that come and go: drains, patches, losses and removals, and the report that shows them.
//!
//! Each daemon runs [`drive`]; the one that leads the cluster monitors acts. It observes the cluster, asks the pure `plan`
//! for the next steps, and notes them in the [`Roster`], which commands follow. Any host can continue.
//!
//! **Invariant:** a job starts on the copy of a volume only once the copy is complete, and never again on its source.
//! **Invariant:** a database peer leaves, or loses its volume, only while two others take writes.
//! **Invariant:** silence alone never costs an app its volume: only an operator's removal does.

#![forbid(unsafe_code)]

mod actions;
mod database;
mod driver;
mod lifecycle;
mod patch;
pub mod patch_api;
mod plan;
mod presence;
mod report;
mod roster;
mod view;

pub use driver::drive;
pub use lifecycle::{Lifecycle, LifecycleError};
pub use plan::Removal;
pub use report::Report;
pub use roster::{Outcome, Patch, Progress, Roster};
