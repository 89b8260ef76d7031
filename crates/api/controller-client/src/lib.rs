//! The client of the controller API.
//!
//! [`Client`] has a method per request. [`Endpoint`] is a controller among those that are known. [`Feed`] gives the items
//! of a list and then its changes, for ever.
//!
//! **Invariant:** a request is sent at most once. **Invariant:** a feed that breaks goes on after the last item it gave;
//! an item that makes no sense is left out and stops no other.

#![forbid(unsafe_code)]

mod acme;
mod client;
mod commands;
mod deployment;
mod endpoints;
mod feed;
mod last_words;
mod manage;
mod routes;

pub use client::Client;
pub use deployment::{DeployError, event_data};
pub use endpoints::{Endpoint, Endpoints};
pub use feed::{Fed, Feed, Head, Listed};
pub use flynn_http_client::ClientError;
pub use routes::{RouteChange, RouteEvent, UnreadableRoute};
