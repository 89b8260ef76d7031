//! Copies the logs of PostgreSQL and MariaDB to the destination, with a base copy of each server at least once a week.
//!
//! A series survives failovers and restarts, and all peers keep the log after its last piece, within a limit. A new series starts
//! only if the primary lacks a part that was not archived yet, or a part that was. `log_gaps` reports that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chrono::{TimeDelta, Utc};
use flynn_background::Outcome;
use flynn_core::ApiState;
use flynn_destination::Bucket;
use flynn_destination::streams::{self, Chunks};
use flynn_instances::request_error;
use flynn_sirenia_client::Client as PeerClient;
use flynn_store::{Error, Result};
use flynn_types::backup::{Destination, LogMark};
use flynn_types::engine::{Engine, InstanceName};
use futures_util::future::join_all;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, warn};
use uuid::Uuid;

use crate::archived_log::{self, Archived, Details};
use crate::exclusive::exclusively;
use crate::failure::failure;
use crate::{location, log_gaps, queries};

pub(crate) const PIECE_INTERVAL: Duration = Duration::from_secs(30);
/// A base copy comes earlier once the log has outgrown the last one, so that a replay reads at most twice the server's size.
const BASE_INTERVAL: TimeDelta = TimeDelta::days(7);
/// The log of a small and busy server outgrows a base copy within minutes, and each copy starts with a checkpoint.
const MIN_BASE_INTERVAL: TimeDelta = TimeDelta::hours(1);
/// A base copy that has failed may have read the whole server.
const BASE_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The last base copy before this time stays too, with its log.
pub(crate) const KEPT_TIME: TimeDelta = TimeDelta::days(7);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_CONCURRENT_INSTANCES: usize = 8;

struct Archiver<'a> {
    api: &'a ApiState,
    destination: Destination,
    bucket: Bucket,
    pieces_saved: Notify,
    /// By instance, the mark that a backlog has not reached yet. A busy server's newest mark might never be reached.
    unreached_marks: Mutex<BTreeMap<String, LogMark>>,
}

async fn destination(api: &ApiState) -> Result<Option<Destination>> {
    Ok(queries::plan(&mut *api.sql().await?).await?.settings.destination)
}

/// Archives until the destination changes.
pub(crate) async fn run(api: ApiState) -> Result<Outcome> {
    let api = &api;
    let Some(destination) = destination(api).await? else { return Ok(Outcome::Done) };
    let work = async {
        let bucket = Bucket::open(&destination)?;
        let archiver =
            Archiver { api, destination, bucket, pieces_saved: Notify::new(), unreached_marks: Mutex::default() };
        tokio::select! {
            ended = archiver.follow_logs() => ended,
            ended = archiver.renew_bases() => ended,
            ended = archiver.expire() => ended,
        }
    };
    exclusively(api, "log-archive", work).await
}

/// Returns whether the primary's log goes on from the last piece.
async fn continues(primary: &PeerClient, last: &Archived, mark: &LogMark) -> Result<bool> {
    if !(mark.oldest..=mark.position).contains(&last.position) {
        return Ok(false);
    }
    Ok(last.origin == mark.origin || primary.continues_log(&last.origin, last.position).await.map_err(request_error)?)
}

async fn check_still_has(primary: &PeerClient, position: u64) -> Result<()> {
    if primary.mark_log().await.map_err(request_error)?.oldest > position {
        return Err(failure("the server writes its log faster than the destination takes it"));
    }
    Ok(())
}

/// Returns a piece that ends at the mark, in a new series.
fn first_piece(instance: &str, mark: &LogMark) -> Archived {
    Archived {
        id: Uuid::new_v4(),
        instance: instance.to_owned(),
        series: Uuid::new_v4(),
        origin: mark.origin.clone(),
        is_base: false,
        position: mark.position,
        file_start: mark.file_start,
        at: mark.time,
    }
}

impl Archiver<'_> {
    async fn follow_logs(&self) -> Result<()> {
        let mut changes = self.api.wakeups.backups.subscribe();
        while destination(self.api).await?.as_ref() == Some(&self.destination) {
            let next = Instant::now() + PIECE_INTERVAL;
            let instances = archived_log::instances(&mut *self.api.sql().await?).await?;
            let saving = |instance: String| async move {
                self.report(&instance, false, self.save_pieces(&instance, next).boxed().await).await;
                self.hold_log(&instance).boxed().await;
            };
            futures_util::stream::iter(instances).for_each_concurrent(MAX_CONCURRENT_INSTANCES, saving).await;

            self.pieces_saved.notify_one();
            let _ = tokio::time::timeout_at(next, changes.changed()).await;
        }

        // With new credentials the archive goes on. Otherwise its pieces are forgotten, and this releases the log.
        let instances = archived_log::instances(&mut *self.api.sql().await?).await?;
        let holding = |instance: String| async move { self.hold_log(&instance).boxed().await };
        futures_util::stream::iter(instances).for_each_concurrent(MAX_CONCURRENT_INSTANCES, holding).await;
        Ok(())
    }

    /// Asks all peers to keep the log after the newest piece. A peer that misses the request gets the next one.
    async fn hold_log(&self, instance: &str) {
        let Some(discoverd) = self.api.discoverd() else { return };
        let newest = async { archived_log::newest(&mut *self.api.sql().await?, instance, false).await };
        let (Ok(newest), Ok(peers)) = (newest.await, discoverd.instances(instance).await) else { return };

        let position = newest.map(|piece| piece.position);
        let peers: Vec<_> = peers.iter().filter_map(|peer| PeerClient::of(peer).ok()).collect();
        for answer in join_all(peers.iter().map(|peer| peer.hold_log(position))).await {
            if let Err(err) = answer {
                debug!(instance, %err, "cannot ask a peer to keep its log");
            }
        }
    }

    async fn report(&self, instance: &str, is_base: bool, outcome: Result<()>) {
        let error = outcome.err().map(Error::message).inspect(|err| warn!(instance, is_base, err, "cannot archive"));
        // Without the database, the lock is lost as well.
        let _ =
            async { archived_log::record_outcome(&mut *self.api.sql().await?, instance, is_base, error).await }.await;
    }

    /// Archives the log up to a new mark. Leaves the rest of a backlog to the next round, for which the other instances wait.
    async fn save_pieces(&self, instance: &str, deadline: Instant) -> Result<()> {
        let primary = flynn_instances::primary(self.api, instance).await?;
        let mark = primary.mark_log().await.map_err(request_error)?;
        let last = archived_log::newest(&mut *self.api.sql().await?, instance, false).await?;
        let unreached = self.unreached_marks.lock().remove(instance);

        let Some(mut last) = last else { return self.start_series(&primary, instance, mark, Details::default()).await };
        if !continues(&primary, &last, &mark).await? {
            let details = Details { gap: Some((last.at, log_gaps::reason(&last, &mark))), ..Details::default() };
            return self.start_series(&primary, instance, mark, details).await;
        }
        if last.origin != mark.origin {
            self.drop_base_after(&last).await?;
        }
        if last.position == mark.position {
            return self.record(&Archived { at: mark.time, ..last }, &Details::default()).await;
        }

        let mark = unreached.filter(|it| it.origin == mark.origin && it.position > last.position).unwrap_or(mark);
        loop {
            let end = primary.piece_end(last.position, mark.position).await.map_err(request_error)?;
            // Only a mark has a time before which all commits are in the log.
            let at = if end == mark.position { mark.time } else { last.at };
            let piece = Archived { series: last.series, position: end, at, ..first_piece(instance, &mark) };
            self.save_piece(&primary, last.position, &piece, Details::default()).await?;

            if end == mark.position {
                return Ok(());
            }
            if Instant::now() > deadline {
                self.unreached_marks.lock().insert(instance.to_owned(), mark);
                return Ok(());
            }
            last = piece;
        }
    }

    async fn start_series(&self, primary: &PeerClient, instance: &str, mark: LogMark, details: Details) -> Result<()> {
        if let Some((from, reason)) = details.gap {
            warn!(instance, %from, reason, "the archived log has a gap");
        }
        self.save_piece(primary, mark.file_start, &first_piece(instance, &mark), details).await
    }

    async fn save_piece(&self, primary: &PeerClient, start: u64, piece: &Archived, details: Details) -> Result<()> {
        let log = primary.read_log(start, piece.position).await.map_err(request_error)?;
        let size_bytes = self.upload(piece, streams::from_body(log.bytes), 0).await?;

        // PostgreSQL overwrites the files that it has dropped, even those that are being read. The next primary has the piece too.
        let is_mariadb = InstanceName::parse(&piece.instance).is_some_and(|name| *name.engine == Engine::MARIADB);
        if !is_mariadb && let Err(doubt) = check_still_has(primary, start).await {
            self.bucket.delete(&piece.object_name()).await?;
            return Err(doubt);
        }
        self.record(piece, &Details { size_bytes, ..details }).await
    }

    /// Returns the size before compression.
    async fn upload(&self, archived: &Archived, content: Chunks, expected_bytes: u64) -> Result<u64> {
        let size_bytes = Arc::new(AtomicU64::new(0));
        let counter = size_bytes.clone();
        let content = content.inspect_ok(move |chunk| {
            counter.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        });

        self.bucket.write(&archived.object_name(), streams::compress(content.boxed()), expected_bytes).await?;
        Ok(size_bytes.load(Ordering::Relaxed))
    }

    /// A base copy that is newer than a former primary's last piece may have commits that a recovery has lost.
    async fn drop_base_after(&self, last: &Archived) -> Result<()> {
        let base = archived_log::newest(&mut *self.api.sql().await?, &last.instance, true).await?;
        let Some(base) = base.filter(|base| base.series == last.series && base.at > last.at) else { return Ok(()) };

        archived_log::delete(&mut *self.api.sql().await?, base.id).await?;
        Ok(self.bucket.delete(&base.object_name()).await?)
    }

    /// Fails if the object has gone to a former destination.
    async fn record(&self, archived: &Archived, details: &Details) -> Result<()> {
        let mut transaction = flynn_database::begin(&self.api.pool).await?;
        sqlx::query("SELECT FROM backup_settings FOR SHARE").execute(&mut *transaction).await?;
        if queries::plan(&mut transaction).await?.settings.destination.as_ref() != Some(&self.destination) {
            return Err(failure("the destination has changed"));
        }
        archived_log::save(&mut transaction, archived, details).await?;
        Ok(transaction.commit().await?)
    }

    async fn renew_bases(&self) -> Result<()> {
        let mut failures = 0;
        loop {
            self.pieces_saved.notified().await;
            let mut has_failed = false;
            let instances = archived_log::instances(&mut *self.api.sql().await?).await?;
            for instance in instances {
                let outcome = self.save_base_if_due(&instance).await;
                has_failed |= outcome.is_err();
                self.report(&instance, true, outcome).await;
            }

            failures = if has_failed { 30.min(failures + 1) } else { 0 };
            tokio::time::sleep(BASE_RETRY_DELAY * failures).await;
        }
    }

    async fn save_base_if_due(&self, instance: &str) -> Result<()> {
        let Some(piece) = archived_log::newest(&mut *self.api.sql().await?, instance, false).await? else {
            return Ok(());
        };
        let last = archived_log::newest(&mut *self.api.sql().await?, instance, true).await?;
        if let Some(last) = last.filter(|last| last.series == piece.series)
            && !self.is_outdated(&last, piece.at - last.at).await?
        {
            return Ok(());
        }

        let base = Archived { id: Uuid::new_v4(), is_base: true, position: piece.file_start, ..piece };
        let (primary, size) =
            (flynn_instances::primary(self.api, instance).await?, location::used_bytes(self.api).await?);
        let copy = primary.base_copy().await.map_err(request_error)?;
        let size_bytes = self.upload(&base, streams::from_body(copy.bytes), size).await?;

        // MariaDB's log has whole seconds.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let end = primary.mark_log().await;
        let newest = archived_log::newest(&mut *self.api.sql().await?, instance, false).await?;
        match end {
            Ok(end) if end.origin == base.origin && newest.is_some_and(|piece| piece.series == base.series) => {
                self.record(&Archived { at: end.time, ..base }, &Details { size_bytes, gap: None }).await
            }
            _ => Ok(self.bucket.delete(&base.object_name()).await?), // the next round makes another one
        }
    }

    async fn is_outdated(&self, base: &Archived, age: TimeDelta) -> Result<bool> {
        if age < MIN_BASE_INTERVAL {
            return Ok(false);
        }
        Ok(age >= BASE_INTERVAL || archived_log::is_outgrown(&mut *self.api.sql().await?, base).await?)
    }

    async fn expire(&self) -> Result<()> {
        loop {
            let expired = archived_log::expired(&mut *self.api.sql().await?, Utc::now() - KEPT_TIME).await?;
            for archived in expired {
                if let Err(err) = self.bucket.delete(&archived.object_name()).await {
                    warn!(%err, "cannot delete an expired log");
                    break;
                }
                archived_log::delete(&mut *self.api.sql().await?, archived.id).await?;
            }
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    }
}
