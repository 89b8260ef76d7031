//! The client side of HTTP: connections, requests and responses.

mod access_log;
pub(crate) mod app_log;
mod compression;
mod connection;
mod connection_context;
mod error_page;
mod handler;
mod hold;
mod host_and_request_id;
pub(crate) mod https_redirect;
pub(crate) mod platform_api;
pub(crate) mod policy;
mod relay;
mod response_body;
mod retry;
mod retry_loop;
mod rewrite_request;
mod stalled_streams;
mod tunnel;

pub(crate) use connection::serve;
pub(crate) use connection_context::Origin;
pub(crate) use tunnel::{Traffic, copy_both_ways};
