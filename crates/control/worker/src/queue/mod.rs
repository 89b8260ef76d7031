//! The job queue: rows of `que_jobs`, each run by one worker at a time.
//!
//! A worker claims a job with a lease: `locked_until`, which only that worker extends. The last value that it wrote
//! proves its ownership. The claiming session also holds an advisory lock per job, as workers of existing clusters do.
//!
//! A failed job is retried with growing delays and finally abandoned. It then stays in [`FAILED_QUEUE`] with its last
//! error, until it is deleted or an operator sets its queue back to `''`.

mod claim_jobs;
mod dispatcher;
mod lease;
mod pg_notify_listener;

pub(crate) use dispatcher::{Dispatcher, JobOutcome};
pub(crate) use lease::{Lease, LeaseError, QUERY_TIMEOUT};
pub(crate) use pg_notify_listener::{Notification, NotifyListener, Subscription};

/// The queue of abandoned jobs.
pub(crate) const FAILED_QUEUE: &str = "failed";
const MAX_ERROR_CHARS: usize = 16_384;

/// Truncates a text and removes NUL, which PostgreSQL rejects.
pub(crate) fn sanitize_text(text: &str) -> String {
    text.chars().filter(|character| *character != '\0').take(MAX_ERROR_CHARS).collect()
}

/// A claimed job.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) id: i64,
    /// Selects the handler. It may be any text.
    pub(crate) class: String,
    /// JSON.
    pub(crate) args: String,
    /// How often it failed.
    pub(crate) error_count: i32,
}
