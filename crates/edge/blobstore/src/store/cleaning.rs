//! Removing contents that no name leads to.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use tracing::{info, warn};
use uuid::Uuid;

use super::Store;
use crate::error::Error;
use crate::files::{self, Old, Unnamed};

/// Rows that are read at once.
const ROWS: i64 = 500;
/// Large objects that are removed in one transaction: it holds a lock for each.
const LARGE_OBJECTS: i64 = 100;

impl Store {
    /// Removes contents that have lost their names. Those that cannot be removed are tried again by [`Store::clean_up`].
    pub(super) async fn remove(&self, unnamed: Vec<Unnamed>) {
        for Unnamed { row, backend, object } in unnamed {
            if let Err(err) = self.remove_one(row, &backend, object).await {
                let err = &err as &dyn std::error::Error;
                warn!(backend, %object, err, "a content without a name is removed later");
            }
        }
    }

    async fn remove_one(&self, row: Uuid, backend: &str, object: Uuid) -> Result<(), Error> {
        self.backends.of(backend).await?.remove(object).await?;
        Ok(files::forget(&mut *flynn_database::acquire(&self.pool).await?, row).await?)
    }

    /// Removes whatever deleted, replaced and moved files and broken uploads have left, `concurrency` contents at a time;
    /// what moved files have left by intention only when `old` says so. May be broken off and done again, by several at
    /// once. Returns how many contents are gone, and how many could not be removed.
    pub(crate) async fn clean_up(&self, old: Old, concurrency: usize) -> Result<(u64, u64), Error> {
        let (mut gone, mut left, mut after, mut unknown) = (0, 0, Uuid::nil(), BTreeSet::new());
        loop {
            let rows = files::orphans(&mut *flynn_database::acquire(&self.pool).await?, old, after, ROWS).await?;
            let Some(last) = rows.last() else { break };
            after = last.row;
            for backend in rows.iter().map(|unnamed| &unnamed.backend).collect::<BTreeSet<_>>() {
                if !unknown.contains(backend) && self.backends.of(backend).await.is_err() {
                    info!(backend, "skipping contents of a backend that is not configured");
                    unknown.insert(backend.clone());
                }
            }
            let known: Vec<_> = rows.into_iter().filter(|unnamed| !unknown.contains(&unnamed.backend)).collect();
            let removals = stream::iter(known).map(|Unnamed { row, backend, object }| async move {
                let removed = self.remove_one(row, &backend, object).await;
                if let Err(err) = &removed {
                    let err = err as &dyn std::error::Error;
                    warn!(backend, %object, err, "a content without a name cannot be removed");
                }
                removed.is_ok()
            });
            let removals: Vec<bool> = removals.buffer_unordered(concurrency.max(1)).collect().await;
            gone += removals.iter().filter(|removed| **removed).count() as u64;
            left += removals.iter().filter(|removed| !**removed).count() as u64;
        }
        let mut connection = flynn_database::acquire(&self.pool).await?;
        if old == Old::Removed {
            loop {
                match files::unlink_kept(&mut connection, LARGE_OBJECTS).await? {
                    0 => break,
                    count => gone += count,
                }
            }
        }
        files::forget_all(&mut connection).await?;
        Ok((gone, left))
    }
}
