//! `flynn` as people and scripts run it, against a real controller and worker on a real PostgreSQL.
//! What needs containers is in `test/scenarios`.

#![forbid(unsafe_code)]

mod apps;
mod archives;
mod clusters;
mod configuration;
mod front;
mod invocation;
mod jobs;
mod login;
mod registries;
mod releases;
mod requests;
mod rig;
mod routes;
mod silence;
mod terminal;
