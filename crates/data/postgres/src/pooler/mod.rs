//! PgBouncer, which lets many connections of an app take turns at a few connections to the server.
//!
//! ```text
//!  app ──► local pooler (a job on the app's host) ──► central pooler (in the primary's job) ──► server
//! ```
//!
//! The central pooler limits a tenant's connections to the server, however many hosts there are, and ends with its primary. A local
//! pooler keeps the app's connections open meanwhile. It pauses when the primary announces its stop, and resumes with the next one.
//!
//! The controller starts the local poolers. After an update it starts new ones, and each old one exits when it has no clients.
//!
//! **Invariant:** no client outlasts its password. The primary disconnects it at every registered pooler, and a pooler that has
//! lost its registration exits, because it may have missed such a request.

pub(crate) mod central;
mod configuration;
mod console;
mod follower;
pub(crate) mod local;

const PROGRAM: &str = "/usr/sbin/pgbouncer";
