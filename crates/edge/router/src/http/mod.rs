//! The client side of HTTP: connections, requests and responses.

mod attempts;
mod body;
mod connection;
mod context;
mod handler;
mod head;
pub(crate) mod https_redirect;
mod page;
mod record;
mod relay;
mod request;
mod retry;
mod stalls;
mod tunnel;

pub(crate) use connection::serve;
pub(crate) use context::Origin;
pub(crate) use tunnel::{Traffic, copy_both_ways};
