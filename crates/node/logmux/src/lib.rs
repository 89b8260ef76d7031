//! Job logs: from the spools that monitors write to files per app, and from there to readers and sinks.
//!
//! ```text
//! monitor ──► spool segments ──► follower ──► <app>.log (+ one older file) ──┬──► LogMux::stream, LogMux::attach
//!                                    │                                       └──► sinks: log aggregator, syslog drains
//!                                    └──► <app>.journal: how far each job's spool is in the log
//! ```
//!
//! [`LogMux`] is the entry point. [`LogMux::follow_job`] starts or resumes following a job's spool, and the [`JobLog`]
//! reports which part the monitor may delete. Readers and sinks read the files, so a slow one never blocks a writer.
//! Still older files move to a compressed archive, which [`LogMux::search`] reads as well.
//!
//! **Invariant:** a line is announced to readers and sinks only when it is in both the log and the journal. At startup,
//! lines that the journal lacks are truncated and read from the spool again.
//! **Invariant:** output is acknowledged to the monitor only after it is in the log.
//! **Invariant:** writers never wait for a reader or a sink.

#![forbid(unsafe_code)]

mod applog;
mod archive;
mod config;
mod follow;
mod journal;
mod message;
mod mux;
mod published;
mod query;
mod range;
mod retention;
mod search;
mod sink;
mod split;
mod spool;
mod stream;
mod tail;
mod writer;

pub use config::{JobLogInfo, Limits, MuxConfig, OpenError, SinkError};
pub use mux::{JobLog, LogMux};
pub use query::{History, LogLine, ReadError, StreamOptions};
pub use search::SearchError;
pub use sink::{Connection, SinkState, SinkStatus};
