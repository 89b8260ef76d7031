//! Background work of each instance for its volume: heartbeats, removing unused blobs, and restoring missing replicas.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;
use tracing::{info, warn};
use uuid::Uuid;

use super::local_volume::LocalVolume;
use super::{Volumes, rows};
use crate::error::Error;

/// Capped at a quarter of `lost_after`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// After a longer gap in its own heartbeats, an instance waits `lost_after` before it marks others as lost: it may have
/// been the unreachable one.
const HEARTBEAT_GAP_THRESHOLD: Duration = Duration::from_secs(20);
/// How often an instance looks for missing copies. Capped at a quarter of `lost_after`.
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// Outlasts a planned change of the database's primary. A host that was removed from its cluster never reaches the database again.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
const CLAIM_BATCH_SIZE: i64 = 16;
const RESTORE_CONCURRENCY: usize = 2;
const REMOVE_BATCH_SIZE: i64 = 500;

impl Volumes {
    /// Maintains this instance's volume until the future is dropped.
    pub(crate) async fn maintain(&self) {
        if let Some(own) = self.shared.own.get() {
            tokio::join!(self.heartbeat(own), self.restore_missing(own));
        }
    }

    /// Replaces the replicas of hosts that the cluster has lost or removed, without waiting for `lost_after`. Returns
    /// whether some are left.
    pub(crate) async fn replace_hosts(&self, hosts: &[String]) -> Result<bool, Error> {
        let Some(own) = self.shared.own.get() else { return Ok(false) };
        let has_replicas = rows::mark_hosts_lost(&self.shared.pool, &self.shared.name, hosts).await?;
        if has_replicas {
            self.restore_all(own).await?;
        }
        Ok(has_replicas)
    }

    /// Returns for each host how many blobs have their last replica there, once `without` is lost.
    pub(crate) async fn single_copies(&self, without: &str) -> Result<Vec<(String, i64)>, Error> {
        Ok(rows::single_copies(&self.shared.pool, &self.shared.name, without).await?)
    }

    /// Returns the files that builds make again, if this instance's disk is full.
    pub(crate) async fn files_to_evict(&self) -> Result<Vec<String>, Error> {
        let Some(own) = self.shared.own.get().filter(|own| own.free().is_ok_and(|free| free == 0)) else {
            return Ok(Vec::new());
        };
        Ok(rows::build_caches(&self.shared.pool, own.id).await?)
    }

    /// Notifies peers that this instance is shutting down.
    pub(crate) async fn leave(&self) {
        let Some(own) = self.shared.own.get() else { return };
        let left = tokio::time::timeout(LEAVE_TIMEOUT, rows::leave(&self.shared.pool, own.id)).await;
        if let Err(err) = left.unwrap_or(Err(sqlx::Error::PoolTimedOut)) {
            info!(%err, "cannot notify peers of the shutdown");
        }
    }

    async fn heartbeat(&self, own: &LocalVolume) {
        let mut interval = tokio::time::interval(HEARTBEAT_INTERVAL.min(self.shared.options.lost_after / 4));
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut healthy_since = Instant::now();
        let mut last_heartbeat = Instant::now();
        loop {
            interval.tick().await;
            if last_heartbeat.elapsed() > HEARTBEAT_GAP_THRESHOLD {
                healthy_since = Instant::now();
            }
            match self.heartbeat_once(own, healthy_since).await {
                Ok(()) => last_heartbeat = Instant::now(),
                Err(err) => {
                    let reason = flynn_types::error::with_causes(&err);
                    warn!(reason, "volume heartbeat or cleanup failed: retrying");
                }
            }
        }
    }

    async fn heartbeat_once(&self, own: &LocalVolume, healthy_since: Instant) -> Result<(), Error> {
        let pool = &self.shared.pool;
        let name = &self.shared.name;
        let after = self.shared.options.lost_after;
        let free = own.free().map_err(|err| Error::Content { object: own.id.to_string(), err })?;
        match rows::heartbeat(pool, own.id, free).await? {
            Some(false) => {}
            // Peers marked the volume as lost, or (`None`) the database was replaced.
            Some(true) => self.reconcile(own, true).await?,
            None => self.register(own).await.map_err(|err| Error::Content { object: own.id.to_string(), err })?,
        }
        if healthy_since.elapsed() > after {
            for host in rows::mark_lost(pool, name, own.id, after).await? {
                warn!(host, "host marked as lost: replicating its files to other hosts");
            }
        }
        self.sweep(own).await
    }

    /// Registers the volume and reconciles its files with the database.
    pub(super) async fn register(&self, own: &LocalVolume) -> std::io::Result<()> {
        let registered = async {
            let free = own.free().map_err(|err| Error::Content { object: own.id.to_string(), err })?;
            let was_registered = rows::register(&self.shared.pool, &self.row(own), free).await?;
            self.reconcile(own, was_registered).await
        };
        registered.await.map_err(std::io::Error::other)
    }

    fn row<'a>(&'a self, own: &'a LocalVolume) -> rows::Registration<'a> {
        rows::Registration {
            id: own.id,
            backend: &self.shared.name,
            host: &own.host,
            address: &own.address,
            key: &own.key,
        }
    }

    /// Reconciles the volume's files with its rows.
    async fn reconcile(&self, own: &LocalVolume, was_registered: bool) -> Result<(), Error> {
        let pool = &self.shared.pool;
        let failed = |err| Error::Content { object: own.id.to_string(), err };
        let files = own.list().await.map_err(failed)?;
        // Read the rows after the files, because a row is created before its file.
        let rows = rows::on_volume(pool, own.id).await?;
        let is_missing = |id| !files.contains(&id) && !own.files.has(id);
        let missing: Vec<Uuid> =
            rows.iter().filter(|(id, complete)| *complete && is_missing(*id)).map(|it| it.0).collect();
        if !missing.is_empty() {
            let contents = rows::forget_missing(pool, own.id, &missing).await?;
            warn!(contents, "contents are missing on this volume: they are copied from other hosts");
        }
        let recorded: std::collections::HashSet<Uuid> = rows.into_iter().map(|(id, _)| id).collect();
        let unknown: Vec<Uuid> = files.difference(&recorded).copied().collect();
        if unknown.is_empty() {
            return Ok(());
        }
        if !was_registered {
            // The volume was not registered. This may be the wrong database, so nothing is removed.
            let adopted = rows::adopt(pool, &self.row(own), &unknown).await?;
            warn!(adopted, contents = unknown.len(), "the volume has contents that the database did not know of");
            return Ok(());
        }
        info!(contents = unknown.len(), "removing blobs that are unused or were replicated elsewhere");
        for id in unknown {
            own.files.remove(id).await?;
        }
        Ok(())
    }

    /// Deletes the files of replicas that are marked as removed or failed.
    pub(super) async fn sweep(&self, own: &LocalVolume) -> Result<(), Error> {
        loop {
            let removed = rows::removable(&self.shared.pool, own.id, REMOVE_BATCH_SIZE).await?;
            if removed.is_empty() {
                return Ok(());
            }
            for content in &removed {
                own.files.remove(*content).await?;
            }
            rows::forget(&self.shared.pool, own.id, &removed).await?;
        }
    }

    async fn restore_missing(&self, own: &LocalVolume) {
        let mut interval = tokio::time::interval(REPAIR_INTERVAL.min(self.shared.options.lost_after / 4));
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            if let Err(err) = self.restore_all(own).await {
                let reason = flynn_types::error::with_causes(&err);
                warn!(reason, "cannot restore missing replicas: retrying");
            }
        }
    }

    /// Restores missing replicas until this volume can claim no more, or one fails.
    async fn restore_all(&self, own: &LocalVolume) -> Result<(), Error> {
        let pool = &self.shared.pool;
        rows::forget_lost(pool, &self.shared.name).await?;
        let surplus = rows::remove_surplus(pool, &self.row(own)).await?;
        if surplus > 0 {
            info!(contents = surplus, "removing contents that enough other hosts have");
        }
        loop {
            let free = own.free().map_err(|err| Error::Content { object: own.id.to_string(), err })?;
            let claimed = rows::claim(pool, &self.row(own), free, CLAIM_BATCH_SIZE).await?;
            if claimed.is_empty() {
                return Ok(());
            }
            info!(contents = claimed.len(), "copying files of which too few hosts have copies");
            let copies = stream::iter(claimed).map(|content| async move {
                let restored = match rows::recorded(&mut *flynn_database::acquire(pool).await?, content).await? {
                    Some(recorded) => self.restore(own, content, Some(&recorded)).await.map(drop),
                    None => Err(Error::NotFound), // deleted meanwhile
                };
                rows::record_restore(pool, content, own.id, restored.is_ok()).await?;
                restored
            });
            let copies: Vec<Result<(), Error>> = copies.buffer_unordered(RESTORE_CONCURRENCY).collect().await;
            copies.into_iter().find(|copied| !matches!(copied, Ok(()) | Err(Error::NotFound))).unwrap_or(Ok(()))?;
        }
    }
}
