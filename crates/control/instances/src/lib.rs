//! The provider of the databases of apps: it starts instances when they are first needed, and makes tenants in them.
//!
//! # The life of a database instance
//!
//! `crates/base/types/src/engine.rs` has the table of engines. An *instance* is a system app whose name says its engine and version,
//! and a resource is a *tenant* in it. The release of the app `flynn-databases` names the images of the engines.
//!
//! [`provision()`] starts an instance for its first resource, by the same rules as for any other app. The controller then creates,
//! dumps and loads tenants through the primary's API, which is the same for every engine (`crates/data/sirenia/src/tenants.rs`).
//! Every load goes through [`load`], which checks for room and verifies the rows.
//!
//! One background task publishes a directory in discoverd. Hosts build their firewalls from it, and find the instances by it while
//! the controller is down. Another task removes abandoned tenants, and loads the dumps of a restored backup. A third one starts
//! the connection poolers on the hosts, as jobs of `flynn-databases`.
//!
//! A rotation gives a tenant a new password while its apps run; the module `rotation` has the steps.
//!
//! An operator can give up a shared instance whose data is lost. The instance then starts again without data, and its former
//! tenants are *lost*: backups leave them out and keep their copies, from which their apps restore new resources.
//!
//! **Invariant:** a lost tenant never comes back as an empty database.
//! **Invariant:** a tenant has either a resource or a row in `tenant_removals`, so a failed or interrupted request leaves nothing.
//! **Invariant:** only such a row leads to the deletion of data. The mere absence of a resource never does.

#![forbid(unsafe_code)]

mod api;
mod cluster;
mod downloads;
mod give_up;
pub mod load;
mod logins;
mod order;
mod poolers;
mod provision;
mod readable;
mod room;
mod rotation;
mod server;
mod system_app;
pub mod tenant;
mod upkeep;
mod watched;

pub use api::endpoints;
pub use cluster::{LOCK_CLASS, is_bootstrapped, request_error};
pub use order::Order;
pub use provision::{add_providers, provision};
pub use rotation::kind as rotation;
pub use server::{primary, release_of};
pub use upkeep::tasks;
pub use watched::Watched;
