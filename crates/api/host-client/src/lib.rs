//! The client of the host API on port 1113.
//!
//! [`Client`] has a method per endpoint. [`Client::attach`] returns both directions of a job's streams.
//! [`Client::run_attached`] starts a job with streams that survive reconnects.
//!
//! **Invariant:** a request is sent at most once: only connecting is tried again. **Invariant:** nothing is sent to a job
//! before the host said that it is attached.

#![forbid(unsafe_code)]

mod attach;
mod backups;
mod client;
mod downloads;
mod run_attached;
mod sink_state;

pub use attach::{AttachError, AttachReceiver, AttachSender};
pub use client::Client;
pub use downloads::download_on_all;
pub use flynn_http_client::ClientError;
pub use sink_state::{SinkState, SinkStatus};
