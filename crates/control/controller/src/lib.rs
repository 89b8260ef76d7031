//! The controller: an HTTP API for the cluster's desired state, stored in PostgreSQL.
//!
//! [`Config::from_vars`] reads the settings, and [`serve`] runs the API. `api` has a file per resource with its
//! handlers and rules, `store` a file per table with its queries, `database` the schema and [`migrate`], `events` the
//! streams, `auth` the credentials and permissions, and `login` the site of the dashboard. `builds`, `cron` and
//! `notify` work in the background.
//!
//! **Invariant:** every change is committed together with the event that reports it.
//! **Invariant:** no handler runs before the permission of its endpoint was checked.
//! **Invariant:** ids of events become visible in their order.
//! **Invariant:** processes keep no state of their own, so any of them can handle any request.

#![forbid(unsafe_code)]

mod api;
mod app_data;
mod audit;
mod auth;
mod backups;
mod builds;
mod config;
mod cron;
mod database;
mod error;
mod events;
mod history;
mod hosts;
mod input;
mod instances;
mod login;
mod metrics;
mod names;
mod notify;
mod quota;
mod scheduler;
mod serve;
mod service_meta;
mod state;
mod store;

pub use auth::{Keys, TokenError, TokenKey};
pub use config::{Config, ConfigError, Ports, vars};
pub use database::{MigrateError, migrate};
pub use login::SingleSignOn;
pub use serve::{Discovery, ServeError, serve};
