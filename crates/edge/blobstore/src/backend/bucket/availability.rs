//! Health checks of a bucket. Requests for an unavailable bucket fail within seconds, with the reason. Otherwise the
//! client library would retry for a minute, and redirects would lead to a store that does not respond.

use std::sync::Arc;
use std::time::Duration;

use object_store::{BackoffConfig, RetryConfig};
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::Provider;
use crate::error::Error;

/// Time between checks, unless a request triggers one earlier.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

/// Checks a bucket until it is dropped.
#[derive(Debug)]
pub(super) struct Availability {
    backend: String,
    bucket: String,
    /// Why the bucket is unavailable. Every check publishes a value.
    reason: watch::Receiver<Option<String>>,
    recheck: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl Availability {
    pub(super) fn watch(backend: &str, provider: Provider) -> Self {
        let backend = backend.to_owned();
        let bucket = provider.bucket().to_owned();
        let (reasons, reason) = watch::channel(None);
        let recheck = Arc::new(Notify::new());
        let task = check(backend.clone(), provider, reasons, Arc::clone(&recheck));
        Self { backend, bucket, reason, recheck, _task: AbortOnDropHandle::new(tokio::spawn(task)) }
    }

    /// Returns at once if the last check succeeded. Else waits for another one, and fails if that does.
    pub(super) async fn ensure(&self) -> Result<(), Error> {
        let mut reason = self.reason.clone();
        if reason.borrow_and_update().is_none() {
            return Ok(());
        }
        self.recheck.notify_one();
        // On timeout, report the previous reason.
        let _ = tokio::time::timeout(CHECK_TIMEOUT, reason.changed()).await;
        let reason = reason.borrow().clone();
        reason.map_or(Ok(()), |reason| {
            Err(Error::Unavailable { backend: self.backend.clone(), bucket: self.bucket.clone(), reason })
        })
    }
}

async fn check(backend: String, provider: Provider, reasons: watch::Sender<Option<String>>, recheck: Arc<Notify>) {
    loop {
        let checked = provider.check(&backend, CHECK_TIMEOUT).await;
        let reason = checked.err().map(|err| {
            let cause = std::error::Error::source(&err).map(ToString::to_string);
            cause.unwrap_or_else(|| err.to_string())
        });
        match (&*reasons.borrow(), &reason) {
            (None, Some(reason)) => warn!(backend, reason, "a bucket cannot be used: its files are unavailable"),
            (Some(_), None) => info!(backend, "the bucket can be used again"),
            _ => {}
        }
        reasons.send_replace(reason);
        let _ = tokio::time::timeout(CHECK_INTERVAL, recheck.notified()).await;
    }
}

/// Returns a policy that retries for half of `limit`.
pub(super) fn retry_briefly(limit: Duration) -> RetryConfig {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        ..BackoffConfig::default()
    };
    RetryConfig { backoff, retry_timeout: limit / 2, ..RetryConfig::default() }
}
