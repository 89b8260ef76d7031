//! The one description of the platform's components: `catalogue.toml`, and its types.
//!
//! Bootstrap, updates, repair, scale-out, the status, backups and the access rules all read [`Catalogue::own`]. The crate
//! does no I/O; `flynn-reconciler` brings a cluster in line with the catalogue.
//!
//! **Invariant:** a job of a component has only the rights that the catalogue declares for its process type.
//! **Invariant:** a [`Declaration`] holds no secret, only the names of the sources of secrets.

#![forbid(unsafe_code)]

mod catalogue;
mod component;
mod declaration;
mod instance;
pub mod pooler;
mod rights;

pub use catalogue::{Catalogue, CatalogueError, STANDARD};
pub use component::{Component, DATABASE_PROVIDER};
pub use declaration::{Declaration, Probe, Process, Route, Source, Variable};
pub use rights::{Grant, Right};
