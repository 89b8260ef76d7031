//! The client of the controller API.
//!
//! [`Client`] has a method per request. [`Endpoint`] is the address of one controller. [`Feed`] lists objects and then
//! watches them.
//!
//! **Invariant:** a request is sent at most once. **Invariant:** a feed resumes after its last item, and skips invalid
//! items.

#![forbid(unsafe_code)]

mod access;
mod accounts;
mod acme;
mod attachments;
mod backups;
mod builds;
mod client;
mod commands;
mod databases;
mod deleted;
mod deployment;
mod downloads;
mod endpoints;
mod feed;
mod formation_list;
mod history;
mod instances;
mod inventory;
mod last_output;
mod manage;
mod monitoring;
mod network;
mod operations;
mod pending_changes;
mod previews;
mod promotions;
mod route_choice;
mod routes;
mod running_jobs;
mod scaling;
mod schedules;
mod secrets;
mod setup;
mod startup_warnings;
mod team_rules;
mod volumes;
mod worker;

pub use client::Client;
pub use deployment::{DeployError, event_data};
pub use endpoints::{Endpoint, Endpoints};
pub use feed::{Feed, FeedEvent, Head, Listed};
pub use flynn_http_client::ClientError;
pub use formation_list::FormationList;
pub use network::NetworkRule;
pub use route_choice::{front_page, keeps_out_as, serving_route};
pub use routes::{RouteChange, RouteEvent, UnreadableRoute};

/// The released name of [`FeedEvent`]. A type alias would break `use Fed::Item`.
#[doc(hidden)]
pub use feed::FeedEvent as Fed;
