//! The HTTP API on port 1111.

mod answer;
mod body;
mod compact;
mod raft;
mod route;
mod server;
mod services;
mod stream;
mod visitor;

pub(crate) use server::serve;
