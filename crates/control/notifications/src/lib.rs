//! Notifies people when a problem begins, and when it is over.
//!
//! ```text
//! database, status report ─► problems ─► ledger: open problems and unsent messages ─► e-mail, webhooks
//! ```
//!
//! The controller that leads in discovery derives problems from its tables and from the status report. It compares them with a
//! ledger, which records the messages that each channel has got.
//!
//! Every controller keeps the channels and the ledger in memory, so "the database is down" can be sent too. For the same reason,
//! this is the only task that no lock in the database guards. The ledger is saved when the database is back.
//!
//! **Invariant:** a message is repeated, with the same id, only if its answer is lost or its sender dies before saving.

#![forbid(unsafe_code)]

mod api;
mod delivery;
mod email;
mod full_redis;
mod ledger;
mod message;
mod notifier;
mod problems;
mod queries;
mod webhook;

pub use api::endpoints;
pub use delivery::{has_mail_server, send_mail};
pub use notifier::tasks;
pub use problems::cluster_report;
pub use webhook::team_egress;
