//! The controller: an HTTP API for the cluster's desired state, stored in PostgreSQL.
//!
//! [`Config::from_vars`] reads the settings, and [`serve()`] runs one process that is made of these crates:
//!
//! ```text
//! controller      the process, and the handlers of apps, releases, formations, jobs, routes and resources
//! features        people, notifications, builds, monitoring, backups ─► instances; each with its endpoints and tasks
//! endpoints       registration, admission, validation of input, the API's description
//! core            callers and permissions, and the rules of apps, releases, resources and routes
//! store           migrations, transactions with their events, queries
//! background      the driver of all background tasks
//! ```
//!
//! `api` has a file of handlers for each kind of object. A handler reads the request, calls a rule or a query, and returns JSON.
//! `tasks` lists all background tasks, and chooses them by the [`Mode`].
//!
//! Every controller fires schedules (`cron`). One transaction stores a run together with the schedule's next time, and the job's id
//! is stored before a host is asked, so a scheduled run never starts twice.
//!
//! **Invariant:** a crate uses only the crates below it, and the modules of a crate form no circle. `test/tidy` checks both.
//! **Invariant:** the controller never calls its own API.

#![forbid(unsafe_code)]

mod api;
mod cron;
mod encryption;
mod old_records;
mod operations;
mod purge;
mod scale_out;
mod serve;
mod service_meta;
mod tasks;

pub use api::endpoints;
pub use flynn_core::config::{Config, ConfigError, Ports, SingleSignOn, vars};
pub use flynn_core::credentials::{Keys, TokenError, TokenKey};
pub use flynn_core::{Discovery, Mode};
pub use flynn_store::{MigrateError, migrate};
pub use serve::{ServeError, serve};
