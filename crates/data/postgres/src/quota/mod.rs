//! Keeps one app from using up the connections, the memory or the disk of the server that all apps share.
//!
//! PostgreSQL limits the connections of a role and the temporary files of a process, but knows neither totals nor sizes. So
//! the primary's peer measures each role ([`tenants`]), asks the pure [`plan`], and applies the result ([`enforcer`]). Memory
//! runs out too quickly for SQL, and has a thread of its own on every peer ([`memory`]).
//!
//! A role's own limits and its write block are stored as its comment, which the role cannot change, and which standbys and
//! backups have too.

pub(crate) mod api;
mod check;
mod enforcer;
mod memory;
mod plan;
mod processes;
mod settings;
mod tenants;

pub(crate) use enforcer::Enforcer;
pub(crate) use settings::DEFAULT_APP_CONNECTIONS;
pub use settings::{InvalidQuota, Quotas};
