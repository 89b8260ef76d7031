//! Makes, stores and proves the cluster's backups, and archives the logs of its databases.
//!
//! ```text
//! schedule ─► archive (dumps, volumes) ─► place (bucket or host) ─► proof (read back, scratch servers) ─► retention
//! ```
//!
//! Everything streams through the controller, the only component with the destination's credentials and key. A lock in the
//! database chooses one controller for each of the two tasks.
//!
//! **Invariant:** a backup is good only after all of it was read back, and its databases were restored and counted.
//! **Invariant:** the last good backup is never deleted.

pub(crate) mod archive;
mod job;
mod location;
mod log_archive;
mod members;
mod proof;
mod retention;
mod row_counts;
mod schedule;
mod source;
mod warnings;

pub(crate) use location::BackupLocation;
pub(crate) use schedule::next_time;
pub(crate) use source::{dump_of, find, member_of, restorable_times};
pub(crate) use warnings::warnings;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use flynn_destination::streams::Chunks;
use flynn_types::error::ApiError;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tracing::warn;

use crate::error::{Error, Result};
use crate::state::ApiState;
use crate::{instances, store};

const POLL_INTERVAL: Duration = Duration::from_secs(20);
const LOCK_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Runs until shutdown. The controller of a backup, which a restore starts, has no discovery and does nothing.
pub(crate) async fn run(api: ApiState) {
    if api.discoverd.is_some() {
        let backing_up = repeat(&api, || Box::pin(schedule::pass(&api)));
        let archiving = repeat(&api, || Box::pin(log_archive::run(&api)));
        api.shutdown.run_until_cancelled(futures_util::future::join(backing_up, archiving)).await;
    }
}

async fn repeat<F: Future<Output = Result<()>>>(api: &ApiState, pass: impl Fn() -> F) {
    let mut changes = api.backups_changed.subscribe();
    loop {
        if let Err(err) = pass().await {
            warn!(err = err.message(), "work on backups was interrupted");
        }
        let _ = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await;
    }
}

/// Does the work unless another controller does. Cancels it when the lock is lost, as in a failover.
async fn exclusively(api: &ApiState, lock: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
    let mut sql = api.sql().await?;
    if !instances::is_bootstrapped(api).await? || !store::instance::try_lock(&mut sql, lock).await? {
        return Ok(());
    }

    let mut sql = sql.detach();
    let holding = async {
        loop {
            tokio::time::sleep(LOCK_CHECK_INTERVAL).await;
            sqlx::query("SELECT").execute(&mut sql).await?;
        }
    };
    tokio::select! {
        done = work => done,
        lost = holding => lost,
    }
}

fn failure(text: impl Into<String>) -> Error {
    ApiError::conflict(text).into()
}

/// Remembers why a stream has failed. An HTTP request with that stream as its body only reports a broken connection.
pub(crate) struct Watched(Arc<OnceLock<String>>);

impl Watched {
    pub(crate) fn of(stream: Chunks) -> (Chunks, Self) {
        let reason = Arc::new(OnceLock::new());
        let watched = Self(reason.clone());
        (stream.inspect_err(move |err| drop(reason.set(err.to_string()))).boxed(), watched)
    }

    pub(crate) fn explain<T>(self, result: Result<T>) -> Result<T> {
        self.0.get().map_or(result, |reason| Err(failure(reason)))
    }
}
