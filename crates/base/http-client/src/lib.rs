//! The HTTP client of all our programs: [`Client`], with [`Client::follow`] for event streams that resume,
//! [`Attachment`] for the streams of a job, and [`retry`] with its [`Backoff`].
//!
//! **Invariant:** every wait for a server has a timeout. **Invariant:** nothing here needs Linux: the `flynn` client
//! uses it.

#![forbid(unsafe_code)]

mod client;
mod parser;

pub use client::{
    Addresses, AnyCertificate, Attached, Attachment, ByteStream, Client, ClientError, Detached, Download, Egress,
    Follow, Followed, Hijacked, certificate_at, certificate_of, path_segment, with_query,
};
pub use flynn_tasks::{Backoff, retry};
pub use flynn_types::sse::Item;
pub use parser::{EventParser, RawEvent};
