//! The HTTP API on port 1111.

mod admission;
mod body;
mod caller;
mod compact;
mod owners;
mod raft;
mod response;
mod route;
mod server;
mod services;
mod stream;

pub use route::{Audience, rules};
pub(crate) use server::serve;
