//! Removes orphaned blobs.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use tracing::{info, warn};
use uuid::Uuid;

use super::Store;
use crate::error::Error;
use crate::files::{self, OldBlobPolicy, Orphan};

/// Rows that are read at once.
const PAGE_SIZE: i64 = 500;
/// Large objects that are removed in one transaction: it holds a lock for each.
const UNLINK_BATCH_SIZE: i64 = 100;

impl Store {
    /// Removes orphaned blobs. [`Store::clean_up`] retries failures.
    pub(super) async fn remove(&self, orphaned: Vec<Orphan>) {
        for Orphan { row, backend, object } in orphaned {
            if let Err(err) = self.remove_one(row, &backend, object).await {
                let err = &err as &dyn std::error::Error;
                warn!(backend, %object, err, "cannot remove an orphaned blob: the next cleanup retries");
            }
        }
    }

    async fn remove_one(&self, row: Uuid, backend: &str, object: Uuid) -> Result<(), Error> {
        // Its row stays, so the first cleanup after the adoption removes it.
        if files::is_inherited(&mut *flynn_database::acquire(&self.pool).await?, object).await? {
            return Ok(());
        }

        self.backends.get(backend).await?.remove(object).await?;
        Ok(files::forget(&mut *flynn_database::acquire(&self.pool).await?, row).await?)
    }

    /// See [`files::adopt_inherited`].
    pub(crate) async fn adopt_inherited(&self) -> Result<u64, Error> {
        Ok(files::adopt_inherited(&mut *flynn_database::acquire(&self.pool).await?).await?)
    }

    /// Removes the blobs of deleted, replaced and migrated files and of failed uploads, `concurrency` at a time. `old`
    /// decides about blobs that a migration kept on purpose. Safe to interrupt, repeat and run concurrently. Returns
    /// how many blobs were removed and how many could not be.
    pub(crate) async fn clean_up(&self, old: OldBlobPolicy, concurrency: usize) -> Result<(u64, u64), Error> {
        let mut removed_count = 0;
        let mut failed_count = 0;
        let mut after = Uuid::nil();
        let mut unknown = BTreeSet::new();
        loop {
            let rows = files::orphans(&mut *flynn_database::acquire(&self.pool).await?, old, after, PAGE_SIZE).await?;
            let Some(last) = rows.last() else { break };
            after = last.row;
            for backend in rows.iter().map(|orphan| &orphan.backend).collect::<BTreeSet<_>>() {
                if !unknown.contains(backend) && self.backends.get(backend).await.is_err() {
                    info!(backend, "skipping contents of a backend that is not configured");
                    unknown.insert(backend.clone());
                }
            }
            let removable: Vec<_> = rows.into_iter().filter(|orphan| !unknown.contains(&orphan.backend)).collect();
            let removals = stream::iter(removable).map(|Orphan { row, backend, object }| async move {
                let removed = self.remove_one(row, &backend, object).await;
                if let Err(err) = &removed {
                    let err = err as &dyn std::error::Error;
                    warn!(backend, %object, err, "cannot remove an orphaned blob");
                }
                removed.is_ok()
            });
            let removals: Vec<bool> = removals.buffer_unordered(concurrency.max(1)).collect().await;
            removed_count += removals.iter().filter(|removed| **removed).count() as u64;
            failed_count += removals.iter().filter(|removed| !**removed).count() as u64;
        }
        let mut connection = flynn_database::acquire(&self.pool).await?;
        if old == OldBlobPolicy::Remove {
            loop {
                match files::unlink_kept(&mut connection, UNLINK_BATCH_SIZE).await? {
                    0 => break,
                    count => removed_count += count,
                }
            }
        }
        files::forget_unlinked(&mut connection).await?;
        Ok((removed_count, failed_count))
    }
}
