//! The controller's database: its schema, its transactions and its queries. The controller and the worker share this crate.
//!
//! Each kind of object has a module with its queries. They check nothing; the rules are in `flynn-core`. A feature that alone uses
//! some tables, as notifications and backups do, keeps those queries in its own crate.
//!
//! # The life of a change
//!
//! ```text
//! client ─► admission (a right) ─► handler ─► rule ─► queries ─┐ one transaction: a Change
//!                                                              ├─► events, last, under a lock
//!               que_jobs ◄─ tasks for the worker ──────────────┘        │ NOTIFY
//!                                    streams ◄─ feed: reads by id ◄─────┘
//! ```
//!
//! A [`Change`] commits its writes, its events, its entry of the audit log and its tasks for the worker in one transaction. Events
//! get their ids under a lock that is held until the commit. Ids therefore become visible in order, and a client that resumes after
//! an id misses nothing. Each controller reads new events once and fans them out to its streams (`flynn_core::events`). It
//! disconnects the readers that fall behind.
//!
//! # The schema
//!
//! The schema starts from Go Flynn's (`migrations/0049_baseline.sql`), which restored databases already have. Our migrations are
//! numbered from 1000, and [`migrate()`] applies them.
//!
//! **Invariant:** every change is committed together with the event that reports it.
//! **Invariant:** ids of events become visible in their order.

#![forbid(unsafe_code)]

pub mod access;
pub mod access_records;
pub mod acme;
pub mod app;
pub mod artifact;
pub mod attachment;
pub mod audit;
pub mod build;
mod change;
pub mod cluster;
mod columns;
pub mod credentials;
pub mod deleted;
pub mod deployment;
pub mod dns_zone;
pub mod draft;
mod error;
pub mod event;
pub mod formation;
pub mod grant;
pub mod health;
pub mod history;
pub mod host_key;
mod id;
pub mod instance;
pub mod invitation;
pub mod job;
pub mod limit;
pub mod managed_certificate;
mod migrate;
pub mod old_records;
pub mod pending_change;
mod pool;
pub mod preview;
pub mod project;
pub mod rate_limit;
pub mod reencrypt;
pub mod release;
pub mod repository;
pub mod resource;
pub mod route;
pub mod route_policy;
pub mod schedule;
pub mod sink;
pub mod team;
pub mod team_domain;
pub mod token;
pub mod user;
pub mod volume;
pub mod volume_mount;
pub mod worker_role;

pub use change::{Change, NewEvent, Op};
pub use columns::{Columns, all};
pub use error::{Error, Result, forbidden, invalid};
pub use id::{AppUuid, ArtifactUuid, DeploymentUuid, HasUuid, JobUuid, ReleaseUuid, parse_uuid};
pub use migrate::{MigrateError, migrate};
pub use pool::{SchemaChange, pool};
