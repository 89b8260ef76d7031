//! The options and results of reading a log.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use flynn_types::id::JobId;

/// One line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    pub job_id: String,
    pub process_type: String,
    /// 1 stdout, 2 stderr, 3 init log.
    pub stream: u8,
    pub timestamp: DateTime<Utc>,
    pub seq: u64,
    /// Without newline; any bytes.
    pub text: Bytes,
}

/// Selects the lines of a stream.
#[derive(Clone, Debug, Default)]
pub struct StreamOptions {
    /// Only this job's lines.
    pub job: Option<JobId>,
    /// Only these streams; empty: all.
    pub streams: Vec<u8>,
    /// Lines logged at this time or later.
    pub since: Option<DateTime<Utc>>,
    /// How many lines from before the call to include.
    pub history: History,
    /// Continue with new lines, until the selected job (if any) has exited.
    pub follow: bool,
}

/// How many earlier lines a stream includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum History {
    None,
    #[default]
    All,
    /// The last `n` matching lines.
    Last(usize),
}

#[derive(Debug, thiserror::Error)]
#[error("read log {}", path.display())]
pub struct ReadError {
    pub path: PathBuf,
    #[source]
    pub err: io::Error,
}
