//! Searches in the logs that hosts keep.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::GoTime;

/// The most lines on one page.
pub const MAX_LINES: usize = 10_000;
const DEFAULT_LINES: usize = 500;

/// Selects lines of an app's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogQuery {
    pub since: Option<GoTime>,
    pub until: Option<GoTime>,
    /// A text that the line must contain. Case matters only if the text has a capital letter.
    pub grep: String,
    /// Reads `grep` as a regular expression.
    pub regex: bool,
    /// An empty type selects one-off jobs.
    pub process_type: Option<String>,
    pub job_id: String,
    /// The most lines to return, up to 10,000. The default is 500.
    pub count: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: String,
}

impl LogQuery {
    pub fn page_size(&self) -> usize {
        self.count.unwrap_or(DEFAULT_LINES).clamp(1, MAX_LINES)
    }
}

/// One page of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogPage {
    /// Newest first.
    pub lines: Vec<LogLine>,
    /// Empty on the last page. A search that takes long returns a cursor with few lines, or with none.
    pub next_cursor: String,
    /// These hosts did not answer, so their lines are missing.
    pub missing_hosts: Vec<String>,
}

/// A line that a job has printed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogLine {
    pub timestamp: GoTime,
    pub host_id: String,
    pub job_id: String,
    pub process_type: String,
    /// `stdout` or `stderr`.
    pub stream: String,
    pub msg: String,
    /// Identifies the line. Cursors sort as text in the order of their lines.
    pub cursor: String,
}

/// Returns the [`LogLine::cursor`] of a host's line with this Unix time and sequence number.
pub fn line_cursor(micros: i64, seq: u64, host: &str) -> String {
    format!("{micros:019}-{seq:010}-{host}")
}

/// Selects the lines of one host that a follower has missed. Their pages have the oldest line first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogRange {
    /// The cursor of the first line, or the `next_cursor` of the previous page.
    pub first: String,
    /// The cursor of the last line.
    pub last: String,
    pub job_id: Option<String>,
    /// As the log has it. An empty type selects one-off jobs.
    pub process_type: Option<String>,
    /// Some of `stdout`, `stderr` and `init`, separated by commas.
    pub stream_types: Option<String>,
}
