//! The API as clients see it: over HTTP, on a real PostgreSQL. Tests are named after the statements that they hold.

#![forbid(unsafe_code)]

mod acme;
mod admission;
mod apps;
mod cluster;
mod deployments;
mod encryption;
mod events;
mod faults;
mod formations;
mod go_client;
mod hosts;
mod inputs;
mod jobs;
mod migrations;
mod names;
mod openapi;
mod releases;
mod resources;
mod routes;
mod rows_read;
mod tasks;
mod undelete;
