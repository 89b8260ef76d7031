//! HTTP/1.1 to backends (RFC 9112), one request at a time on each connection.
//!
//! ```text
//!  head, upload ──► Sending ──► socket ──► Reader ──► Download ──► home, into the pool
//! ```
//!
//! All of it runs in the task of the client's request. A task of the connection's own, as general clients have one, would
//! cost each request two changes of task and the channels between them, which is more than all that happens here.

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
