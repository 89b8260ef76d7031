//! HTTP/1.1 to backends (RFC 9112), one request at a time on each connection.
//!
//! ```text
//!  head, upload ──► Sending ──► socket ──► Reader ──► Download ──► home, into the pool
//! ```
//!
//! Everything runs in the task of the client's request. General-purpose clients use a task per connection, which costs
//! each request two task switches and the channels between them: more than all the work done here.

mod connection;
mod decode;
mod download;
mod head;
#[cfg(any(test, fuzzing))]
mod pieces;
mod sending;

pub(super) use connection::Connection;
pub(crate) use connection::PoolReturn;
pub(crate) use download::{Download, Tunnel};
#[cfg(fuzzing)]
pub(crate) use pieces::read;
