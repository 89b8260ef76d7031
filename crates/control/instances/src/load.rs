//! The one way in which a dump gets into a tenant. Proofs, clones, moves, restores and bootstraps all end in [`fill`], so a copy
//! that has passed its proof also restores.
//!
//! The two traits keep I/O out of this module, so that the simulator of `flynn-moves` runs it too.

use std::sync::Arc;

use async_trait::async_trait;
use flynn_backup::row_counts::RowCounter;
use flynn_destination::streams::Chunks;
use flynn_store::{Error, Result};
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::Engine;
use flynn_types::error::ApiError;
use futures_util::future::{Either, select};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;

use crate::watched::Watched;

/// An empty tenant that no app uses.
#[async_trait]
pub trait Target: Sync {
    fn engine(&self) -> &Engine;

    async fn set_limits(&self, limits: &DatabaseLimits) -> Result<()>;

    async fn load(&self, dump: Chunks) -> Result<()>;

    /// Returns a dump that says how many rows each table has.
    async fn dump_with_counts(&self) -> Result<Chunks>;
}

/// The disks of the tenant's server.
#[async_trait]
pub trait Disks: Sync {
    /// Fails if one of them has used up its reserve.
    async fn check_room(&self) -> Result<()>;

    /// Returns the error of [`Self::check_room`] once there is one.
    async fn wait_until_full(&self) -> Error;
}

#[derive(Debug)]
pub enum LoadError {
    /// This says nothing about the dump.
    NoRoom(Error),
    Failed(Error),
}

impl From<LoadError> for Error {
    fn from(err: LoadError) -> Self {
        match err {
            LoadError::NoRoom(err) | LoadError::Failed(err) => err,
        }
    }
}

/// Checks for room, loads the dump, verifies the rows, and applies the limits. Returns the number of verified rows.
pub async fn fill(
    target: &dyn Target,
    disks: &dyn Disks,
    dump: Chunks,
    limits: &DatabaseLimits,
) -> Result<u64, LoadError> {
    disks.check_room().await.map_err(LoadError::NoRoom)?;

    let rows = match select(load_and_verify(target, dump).boxed(), disks.wait_until_full()).await {
        Either::Left((loaded, _)) => loaded.map_err(LoadError::Failed)?,
        Either::Right((err, _)) => return Err(LoadError::NoRoom(err)),
    };

    target.set_limits(limits).await.map_err(LoadError::Failed)?;
    Ok(rows)
}

/// Leaves the tenant without limits on its size. Fails with the reason of the dump's source, if that is what has failed.
pub(crate) async fn load_and_verify(target: &dyn Target, dump: Chunks) -> Result<u64> {
    // The original may have had higher limits than the server's defaults, and building its indexes needs temporary files.
    if target.engine().can_share {
        let mut unlimited = DatabaseLimits::default();
        (unlimited.size_bytes, unlimited.temp_bytes) = (Some(0), Some(0));
        target.set_limits(&unlimited).await?;
    }

    let counter = Arc::new(Mutex::new(RowCounter::of(target.engine().provider)));
    let counting = counter.clone();
    let (dump, source) = Watched::of(dump.inspect_ok(move |chunk| counting.lock().feed(chunk)).boxed());
    source.explain(target.load(dump).await)?;

    let expected = std::mem::take(&mut *counter.lock());
    verify(target, &expected).await?;
    Ok(expected.total())
}

async fn verify(target: &dyn Target, expected: &RowCounter) -> Result<()> {
    // Counting reads the whole database, which is pointless if the dump has no counts.
    if expected.is_empty() {
        return Ok(());
    }

    let mut loaded = RowCounter::of(target.engine().provider);
    let mut dump = target.dump_with_counts().await?;
    while !loaded.is_done
        && let Some(chunk) = dump.try_next().await?
    {
        loaded.feed(&chunk);
    }

    match expected.difference(&loaded) {
        Some(difference) => Err(ApiError::conflict(format!("the copy is incomplete: {difference}")).into()),
        None => Ok(()),
    }
}
