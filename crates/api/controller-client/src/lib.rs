//! The client of the controller API.
//!
//! [`Client`] has a method per request. [`Endpoint`] is the address of one controller. [`Feed`] lists objects and then
//! watches them.
//!
//! **Invariant:** a request is sent at most once. **Invariant:** a feed resumes after its last item, and skips invalid
//! items.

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
