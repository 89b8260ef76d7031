//! The HTTP API on port 1111.

mod body;
mod caller;
mod compact;
mod raft;
mod response;
mod route;
mod server;
mod services;
mod stream;

pub(crate) use server::serve;
