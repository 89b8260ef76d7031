//! Wire objects, ids and validation of Flynn's APIs.
//!
//! Entry points: [`id`] for names, [`host`] for the host API, [`discoverd`] for service discovery, [`controller`] for
//! apps, releases and jobs, [`router`] for routes, [`acme`] for managed certificates, [`build`] for the protocol
//! between a build job and its receiver, [`image`] for artifacts and manifests, [`init`] for the protocol between
//! daemon, monitor and `flynn-init`, [`sirenia`] for the high availability of databases, [`status`] for the health of
//! components, [`roster`] for hosts that have left, [`network`] for what jobs may connect to, [`access`] for people.
//! [`overview`], [`metrics`], [`log_search`], [`report`] and [`notification`] show how apps and clusters are doing, and
//! [`source`] has the builds that need no client, and [`operation`] the long operations that the cluster carries out.
//! [`inventory`] says where the data of apps is. [`team`] has the rules of teams, [`account`] the logins of people, and
//! [`rotation`] the further users of databases. [`setup`] and [`maintenance`] have the operator's work.
//! Doc comments of types that derive `JsonSchema` appear in `docs/openapi.json`.
//!
//! **Invariant:** no I/O, no clock, no environment: this crate compiles for every platform the client runs on.
//! **Invariant:** the JSON of these types is what existing clients send and expect, quirks included; the tests beside
//! each module fix it byte by byte.

#![forbid(unsafe_code)]

pub mod access;
pub mod account;
pub mod acme;
pub mod backup;
pub mod build;
pub mod controller;
pub mod database;
pub mod deleted;
pub mod discoverd;
pub mod engine;
pub mod error;
pub mod host;
pub mod id;
pub mod image;
pub mod init;
pub mod inventory;
pub mod log_search;
pub mod maintenance;
pub mod metrics;
mod named;
pub mod network;
pub mod notification;
pub mod operation;
pub mod overview;
pub mod parts;
pub mod preview;
pub mod project;
pub mod promotion;
pub mod report;
pub mod resource;
pub mod roster;
pub mod rotation;
pub mod router;
pub mod scaling;
pub mod secret;
pub mod setup;
pub mod sirenia;
pub mod size;
pub mod source;
pub mod sse;
pub mod status;
pub mod team;
pub mod time;
