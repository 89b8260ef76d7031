//! What each instance does for its volume as long as it runs: it says that it is there, removes what is of no use, and gets
//! copies that are missing.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;
use tracing::{info, warn};
use uuid::Uuid;

use super::own::Own;
use super::{Volumes, rows};
use crate::error::Error;

/// How often an instance says that its volume is there; sooner when hosts are given up sooner.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// An instance that could not say so for longer than this does not judge others: it may be the one that was away.
const HEARTBEAT_GAP_THRESHOLD: Duration = Duration::from_secs(20);
/// How often an instance looks for missing copies; sooner when hosts are given up sooner.
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// Copies that an instance takes on at once, and gets at the same time.
const CLAIMED: i64 = 16;
const AT_ONCE: usize = 2;
/// Contents that are removed at once.
const REMOVED: i64 = 500;

impl Volumes {
    /// Looks after this instance's volume until it is dropped.
    pub(crate) async fn keep(&self) {
        if let Some(own) = self.shared.own.get() {
            tokio::join!(self.beat(own), self.restore_missing(own));
        }
    }

    /// Tells peers that this instance ends.
    pub(crate) async fn leave(&self) {
        if let Some(own) = self.shared.own.get()
            && let Err(err) = rows::leave(&self.shared.pool, own.id).await
        {
            info!(%err, "peers are not told that this instance ends");
        }
    }

    async fn beat(&self, own: &Own) {
        let mut interval = tokio::time::interval(HEARTBEAT_INTERVAL.min(self.shared.options.lost_after / 4));
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // Since when there was no pause, and the last beat.
        let (mut since, mut last) = (Instant::now(), Instant::now());
        loop {
            interval.tick().await;
            if last.elapsed() > HEARTBEAT_GAP_THRESHOLD {
                since = Instant::now();
            }
            match self.beat_once(own, since).await {
                Ok(()) => last = Instant::now(),
                Err(err) => {
                    let reason = flynn_types::error::with_causes(&err);
                    warn!(reason, "the volume cannot be looked after now");
                }
            }
        }
    }

    async fn beat_once(&self, own: &Own, since: Instant) -> Result<(), Error> {
        let (pool, name, after) = (&self.shared.pool, &self.shared.name, self.shared.options.lost_after);
        let free = own.free().map_err(|err| Error::Content { object: own.id.to_string(), err })?;
        match rows::beat(pool, own.id, free).await? {
            Some(false) => {}
            // Others have taken its contents for lost, or somebody has put another database in place.
            Some(true) => self.compare(own, true).await?,
            None => self.register(own).await.map_err(|err| Error::Content { object: own.id.to_string(), err })?,
        }
        if since.elapsed() > after {
            for host in rows::give_up(pool, name, after).await? {
                warn!(host, "the host has been away for too long: its files are copied to others");
            }
        }
        self.sweep(own).await
    }

    /// Makes the volume known, and compares what is on it with what the database says.
    pub(super) async fn register(&self, own: &Own) -> std::io::Result<()> {
        let registered = async {
            let free = own.free().map_err(|err| Error::Content { object: own.id.to_string(), err })?;
            let known = rows::register(&self.shared.pool, &self.row(own), free).await?;
            self.compare(own, known).await
        };
        registered.await.map_err(std::io::Error::other)
    }

    fn row<'a>(&'a self, own: &'a Own) -> rows::Own<'a> {
        rows::Own { id: own.id, backend: &self.shared.name, host: &own.host, address: &own.address, key: &own.key }
    }

    /// Brings the volume and its rows to agreement.
    async fn compare(&self, own: &Own, known: bool) -> Result<(), Error> {
        let pool = &self.shared.pool;
        let failed = |err| Error::Content { object: own.id.to_string(), err };
        let files = own.contents().await.map_err(failed)?;
        // In this order: a file has its row before.
        let rows = rows::on_volume(pool, own.id).await?;
        let is_missing = |id| !files.contains(&id) && !own.files.has(id);
        let missing: Vec<Uuid> = rows.iter().filter(|(id, whole)| *whole && is_missing(*id)).map(|it| it.0).collect();
        if !missing.is_empty() {
            let contents = rows::missing(pool, own.id, &missing).await?;
            warn!(contents, "contents are missing on this volume: they are copied from other hosts");
        }
        let recorded: std::collections::HashSet<Uuid> = rows.into_iter().map(|(id, _)| id).collect();
        let unknown: Vec<Uuid> = files.difference(&recorded).copied().collect();
        if unknown.is_empty() {
            return Ok(());
        }
        if !known {
            // The database has never heard of this volume: it may be the wrong one, so nothing is removed.
            let adopted = rows::adopt(pool, &self.row(own), &unknown).await?;
            warn!(adopted, contents = unknown.len(), "the volume has contents that the database did not know of");
            return Ok(());
        }
        info!(contents = unknown.len(), "removing contents that other hosts have taken over, or that are of no use");
        for id in unknown {
            own.files.remove(id).await?;
        }
        Ok(())
    }

    /// Removes from the volume what was given up.
    pub(super) async fn sweep(&self, own: &Own) -> Result<(), Error> {
        loop {
            let removed = rows::removable(&self.shared.pool, own.id, REMOVED).await?;
            if removed.is_empty() {
                return Ok(());
            }
            for content in &removed {
                own.files.remove(*content).await?;
            }
            rows::forget(&self.shared.pool, own.id, &removed).await?;
        }
    }

    async fn restore_missing(&self, own: &Own) {
        let mut interval = tokio::time::interval(REPAIR_INTERVAL.min(self.shared.options.lost_after / 4));
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            if let Err(err) = self.restore_all(own).await {
                let reason = flynn_types::error::with_causes(&err);
                warn!(reason, "missing copies are looked for later");
            }
        }
    }

    /// Gets copies until none is missing that this volume could have, or one fails.
    async fn restore_all(&self, own: &Own) -> Result<(), Error> {
        let pool = &self.shared.pool;
        rows::forget_lost(pool, &self.shared.name).await?;
        let surplus = rows::shed(pool, &self.row(own)).await?;
        if surplus > 0 {
            info!(contents = surplus, "removing contents that enough other hosts have");
        }
        loop {
            let free = own.free().map_err(|err| Error::Content { object: own.id.to_string(), err })?;
            let claimed = rows::claim(pool, &self.row(own), free, CLAIMED).await?;
            if claimed.is_empty() {
                return Ok(());
            }
            info!(contents = claimed.len(), "copying files of which too few hosts have copies");
            let copies = stream::iter(claimed).map(|content| async move {
                let restored = match rows::recorded(&mut *flynn_database::acquire(pool).await?, content).await? {
                    Some(recorded) => self.restore(own, content, Some(&recorded)).await.map(drop),
                    None => Err(Error::NotFound), // deleted meanwhile
                };
                rows::restored(pool, content, own.id, restored.is_ok()).await?;
                restored
            });
            let copies: Vec<Result<(), Error>> = copies.buffer_unordered(AT_ONCE).collect().await;
            copies.into_iter().find(|copied| !matches!(copied, Ok(()) | Err(Error::NotFound))).unwrap_or(Ok(()))?;
        }
    }
}
