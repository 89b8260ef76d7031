//! HTTP/1.1 to backends (RFC 9112), one request at a time on each connection.
//!
//! ```text
//!  head, upload ──► RequestWriter ──► socket ──► HeadParser ──► Http1Body ──► back into the pool
//! ```
//!
//! Everything runs in the task of the client's request. General-purpose clients use a task per connection, which costs
//! each request two task switches and the channels between them: more than all the work done here.

mod body_decoder;
mod connection;
#[cfg(any(test, fuzzing))]
mod fuzz_harness;
mod head_codec;
mod request_writer;
mod response_body;

pub(super) use connection::Connection;
pub(crate) use connection::{PoolReturn, StaleCheck};
#[cfg(fuzzing)]
pub(crate) use fuzz_harness::read;
pub(crate) use response_body::{Http1Body, Tunnel};
