//! The API as clients see it: over HTTP, on a real PostgreSQL. Tests are named after the statements that they hold.

#![forbid(unsafe_code)]

mod acme;
mod apps;
mod cluster;
mod deployments;
mod events;
mod formations;
mod go_client;
mod hosts;
mod inventory;
mod jobs;
mod names;
mod openapi;
mod previews;
mod project_previews;
mod projects;
mod promotions;
mod releases;
mod resources;
mod routes;
mod scaling;
mod tasks;
mod undelete;
