//! Moving files to the default backend, and cleaning up: by the blob store itself, or when an operator orders it.
//!
//! Both may be broken off at any moment, and run again, also by several at once, while the blob store serves.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use flynn_http::Backoff;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::error::Error;
use crate::files::Old;
use crate::serve::{Config, ServeError, open};
use crate::store::Store;

/// Files that are looked up at once.
const FILES: i64 = 500;
/// Files that the blob store itself moves at a time. Requests come first.
const IN_BACKGROUND: usize = 2;
/// After failures, the time until the next try grows up to this many times the usual one.
const MAX_BACKOFF: u32 = 60;

/// What is to be moved.
#[derive(Clone, Debug)]
pub struct Migration {
    /// Files at a time.
    pub concurrency: usize,
    /// Beginning of their names.
    pub prefix: String,
    /// What becomes of the contents in the old backends.
    pub old: Old,
}

/// Where progress is told, a line at a time.
pub type Report<'a> = &'a (dyn Fn(&str) + Sync);

/// Moves all files that are not where new contents go. Returns how many could not be moved; `None` when it was broken off.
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

/// What became of a pass over all files.
#[derive(Default)]
struct Pass {
    moved: usize,
    errors: usize,
    first_error: Option<String>,
}

/// What is done with files behind one whose backend does not answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenUnavailable {
    Continue,
    Stop,
}

/// Moves files to the default backend whenever some are elsewhere, until it is dropped. Of all instances, one does.
pub(crate) async fn keep_moving(store: &Store, interval: Duration) {
    let backoff = || Backoff::new(interval, interval * MAX_BACKOFF);
    let (mut after_errors, mut pause) = (backoff(), interval);
    loop {
        tokio::time::sleep(pause).await;
        pause = match move_in_background(store).await {
            Ok(Pass { errors: 0, .. }) => {
                after_errors = backoff();
                interval
            }
            Ok(Pass { errors, first_error, .. }) => {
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

async fn move_in_background(store: &Store) -> Result<Pass, Error> {
    let (count, to) = (store.count_elsewhere("").await?, store.default_backend());
    if count == 0 {
        return Ok(Pass::default());
    }
    // Held to the end of this pass.
    let Some(_lock) = store.lock_moves().await? else { return Ok(Pass::default()) };
    info!(count, to, "moving files to the default backend");
    let migration = Migration { concurrency: IN_BACKGROUND, prefix: String::new(), old: Old::Removed };
    let pass = move_all(store, &migration, WhenUnavailable::Stop, &|line| debug!("{line}")).await?;
    info!(moved = pass.moved, to, "moved files to the default backend");
    Ok(pass)
}

async fn move_all(
    store: &Store,
    migration: &Migration,
    when_unavailable: WhenUnavailable,
    report: Report<'_>,
) -> Result<Pass, Error> {
    let (mut after, number, pass) = (String::new(), AtomicUsize::new(0), Mutex::new(Pass::default()));
    let (count, to) = (store.count_elsewhere(&migration.prefix).await?, store.default_backend());
    let stop = CancellationToken::new();
    while !stop.is_cancelled() {
        let files = store.elsewhere(&migration.prefix, &after, FILES).await?;
        let Some(last) = files.last() else { break };
        after.clone_from(&last.name);
        let moves = stream::iter(files).for_each_concurrent(migration.concurrency.max(1), |file| {
            let (number, pass, stop) = (&number, &pass, &stop);
            async move {
                if stop.is_cancelled() {
                    return;
                }
                let (name, id, size, from) = (&file.name, file.file_id, file.size, &file.backend);
                let number = number.fetch_add(1, Ordering::Relaxed) + 1;
                report(&format!("[{number}/{count}] Moving {name} ({id}, {size} bytes) from {from} to {to}"));
                let moved = store.relocate(name, migration.old).await;
                let mut pass = pass.lock();
                let Err(err) = moved else {
                    pass.moved += 1;
                    return;
                };
                if err.passes() && when_unavailable == WhenUnavailable::Stop {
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

/// Removes what deleted and moved files have left, `concurrency` contents at a time. Returns how many could not be removed;
/// `None` when it was broken off.
pub async fn clean_up(
    config: &Config,
    concurrency: usize,
    report: Report<'_>,
    shutdown: &CancellationToken,
) -> Result<Option<u64>, ServeError> {
    let Some(store) = open(config, shutdown).await? else { return Ok(None) };
    let cleaned = shutdown.run_until_cancelled(store.clean_up(Old::Removed, concurrency)).await;
    store.close().await;
    let Some((gone, left)) = cleaned.transpose().map_err(|err| ServeError::Contents(Box::new(err)))? else {
        return Ok(None);
    };
    report(&format!("Removed {gone} contents, {left} could not be removed."));
    Ok(Some(left))
}
