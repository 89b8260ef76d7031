//! Tests the worker with a real PostgreSQL, the real controller and a fake scheduler.

#![forbid(unsafe_code)]

mod cancelling;
mod cluster;
mod database;
mod database_hosts;
mod deletions;
mod deployments;
mod domain;
mod queue;
mod resuming;
mod retention;
mod rights;
