//! Runs `flynn` against a real controller, worker and PostgreSQL. Tests that need containers are in `test/scenarios`.

#![forbid(unsafe_code)]

mod apps;
mod archives;
mod clusters;
mod configuration;
mod invocation;
mod jobs;
mod login;
mod operations;
mod pending_changes;
mod people;
mod registries;
mod releases;
mod requests;
mod rig;
mod rotation;
mod routes;
mod secrets;
mod terminal;
mod text;
mod timeouts;
mod tls_proxy;
