//! Moving files to the default backend, and cleaning up: by the blob store itself, or when an operator orders it.
//!
//! Both are safe to interrupt, to repeat and to run concurrently while the blob store serves requests.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use flynn_tasks::Backoff;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::error::Error;
use crate::files::OldBlobPolicy;
use crate::serve::{Config, ServeError, open};
use crate::store::Store;

/// Files that are looked up at once.
const PAGE_SIZE: i64 = 500;
/// Low, so that background migration does not slow requests down.
const BACKGROUND_CONCURRENCY: usize = 2;
/// After failures, the retry delay grows up to this multiple of the interval.
const MAX_BACKOFF_FACTOR: u32 = 60;

/// The options of a migration.
#[derive(Clone, Debug)]
pub struct Migration {
    /// Files at a time.
    pub concurrency: usize,
    /// Only files whose names start with this are moved.
    pub prefix: String,
    /// Whether the source blobs are kept.
    pub old: OldBlobPolicy,
}

/// Receives progress, one line at a time.
pub type Report<'a> = &'a (dyn Fn(&str) + Sync);

/// Moves files to the default backend. Returns how many could not be moved, or `None` if it was interrupted.
pub async fn migrate(
    config: &Config,
    migration: &Migration,
    report: Report<'_>,
    shutdown: &CancellationToken,
) -> Result<Option<usize>, ServeError> {
    let Some(store) = open(config, shutdown).await? else { return Ok(None) };
    let moved = shutdown.run_until_cancelled(move_all(&store, migration, WhenUnavailable::Continue, report)).await;
    store.close().await;
    let moved = moved.transpose().map_err(|err| ServeError::Contents(Box::new(err)))?;
    Ok(moved.map(|pass| pass.errors))
}

/// The result of one pass over all files.
#[derive(Default)]
struct PassSummary {
    moved: usize,
    errors: usize,
    first_error: Option<String>,
}

/// Whether a pass continues after a transient backend failure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenUnavailable {
    Continue,
    Stop,
}

/// Periodically moves files to the default backend, until the future is dropped. Only one instance migrates at a time.
pub(crate) async fn migrate_periodically(store: &Store, interval: Duration) {
    let backoff = || Backoff::new(interval, interval * MAX_BACKOFF_FACTOR);
    let mut after_errors = backoff();
    let mut pause = interval;
    loop {
        tokio::time::sleep(pause).await;
        pause = match move_in_background(store).await {
            Ok(PassSummary { errors: 0, .. }) => {
                after_errors = backoff();
                interval
            }
            Ok(PassSummary { errors, first_error, .. }) => {
                warn!(errors, reason = first_error, "some files could not be moved to the default backend yet");
                after_errors.pause()
            }
            Err(err) => {
                let reason = flynn_types::error::with_causes(&err);
                warn!(reason, "files cannot be moved to the default backend now");
                after_errors.pause()
            }
        }
    }
}

async fn move_in_background(store: &Store) -> Result<PassSummary, Error> {
    let count = store.count_unmigrated("").await?;
    let to = store.default_backend();
    if count == 0 {
        return Ok(PassSummary::default());
    }
    // Held to the end of this pass.
    let Some(_lock) = store.lock_moves().await? else { return Ok(PassSummary::default()) };
    info!(count, to, "moving files to the default backend");
    let migration =
        Migration { concurrency: BACKGROUND_CONCURRENCY, prefix: String::new(), old: OldBlobPolicy::Remove };
    let pass = move_all(store, &migration, WhenUnavailable::Stop, &|line| debug!("{line}")).await?;
    info!(moved = pass.moved, to, "moved files to the default backend");
    Ok(pass)
}

async fn move_all(
    store: &Store,
    migration: &Migration,
    when_unavailable: WhenUnavailable,
    report: Report<'_>,
) -> Result<PassSummary, Error> {
    let mut after = String::new();
    let number = AtomicUsize::new(0);
    let pass = Mutex::new(PassSummary::default());
    let count = store.count_unmigrated(&migration.prefix).await?;
    let to = store.default_backend();
    let stop = CancellationToken::new();
    while !stop.is_cancelled() {
        let files = store.unmigrated(&migration.prefix, &after, PAGE_SIZE).await?;
        let Some(last) = files.last() else { break };
        after.clone_from(&last.name);
        let moves = stream::iter(files).for_each_concurrent(migration.concurrency.max(1), |file| {
            let (number, pass, stop) = (&number, &pass, &stop);
            async move {
                if stop.is_cancelled() {
                    return;
                }
                let name = &file.name;
                let id = file.file_id;
                let size = file.size;
                let from = &file.backend;
                let number = number.fetch_add(1, Ordering::Relaxed) + 1;
                report(&format!("[{number}/{count}] Moving {name} ({id}, {size} bytes) from {from} to {to}"));
                let moved = store.relocate(name, migration.old).await;
                let mut pass = pass.lock();
                let Err(err) = moved else {
                    pass.moved += 1;
                    return;
                };
                if err.is_transient() && when_unavailable == WhenUnavailable::Stop {
                    stop.cancel();
                }
                let error = format!("Error moving {name}: {}", flynn_types::error::with_causes(&err));
                report(&error);
                pass.errors += 1;
                pass.first_error.get_or_insert(error);
            }
        });
        moves.await;
    }
    Ok(pass.into_inner())
}

/// Removes what deleted and moved files have left, `concurrency` blobs at a time. Returns how many could not be
/// removed; `None` if it was interrupted.
pub async fn clean_up(
    config: &Config,
    concurrency: usize,
    report: Report<'_>,
    shutdown: &CancellationToken,
) -> Result<Option<u64>, ServeError> {
    let Some(store) = open(config, shutdown).await? else { return Ok(None) };
    let cleaned = shutdown.run_until_cancelled(store.clean_up(OldBlobPolicy::Remove, concurrency)).await;
    store.close().await;
    let Some((removed_count, failed_count)) = cleaned.transpose().map_err(|err| ServeError::Contents(Box::new(err)))?
    else {
        return Ok(None);
    };
    report(&format!("Removed {removed_count} contents, {failed_count} could not be removed."));
    Ok(Some(failed_count))
}

/// Lets the blob store remove the blobs that it has inherited with a backup, once no file needs them. Returns how many it
/// had inherited; `None` if it was interrupted.
pub async fn adopt(config: &Config, shutdown: &CancellationToken) -> Result<Option<u64>, ServeError> {
    let Some(store) = open(config, shutdown).await? else { return Ok(None) };
    let adopted = shutdown.run_until_cancelled(store.adopt_inherited()).await;
    store.close().await;
    adopted.transpose().map_err(|err| ServeError::Contents(Box::new(err)))
}
