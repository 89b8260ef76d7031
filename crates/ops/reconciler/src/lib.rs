//! Brings the components of a cluster in line with the catalogue, for updates, their rollbacks and `flynn-host fix`.
//!
//! A caller reads a component with [`Observed::read`], asks one of the pure functions of [`plan`] for the next [`Change`],
//! applies the change, and starts over. Nothing is kept in memory, so any host can continue after an interruption.
//!
//! **Invariant:** a setting that an operator has changed keeps the operator's value.
//! **Invariant:** only the rollback of the update that created a component deletes the component.
//! **Invariant:** a [`Checkpoint`] holds no secret, because it is stored in discovery.

#![forbid(unsafe_code)]

mod change;
mod inputs;
mod merge;
mod observed;
pub mod plan;

pub use change::{Change, ReconcileError};
pub use inputs::{ArtifactIds, Inputs, register_images};
pub use observed::{Checkpoint, Observed};
