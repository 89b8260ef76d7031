//! Copies the logs of PostgreSQL and MariaDB to the destination, with a base copy of each server once a day.
//!
//! A new series starts whenever the log cannot be continued: when the server has dropped a part that was not archived yet, or
//! when the primary lacks a part that was. PostgreSQL's series survives failovers and restarts, but MariaDB's does not.

use std::time::Duration;

use chrono::{TimeDelta, Utc};
use flynn_background::Outcome;
use flynn_core::ApiState;
use flynn_destination::{Bucket, streams};
use flynn_instances::request_error;
use flynn_store::{Error, Result};
use flynn_types::backup::Destination;
use flynn_types::engine::{Engine, InstanceName};
use futures_util::StreamExt as _;
use tokio::sync::Notify;
use tracing::warn;
use uuid::Uuid;

use crate::archived_log::{self, Archived};
use crate::exclusive::exclusively;
use crate::failure::failure;
use crate::{location, queries};

pub(crate) const PIECE_INTERVAL: Duration = Duration::from_secs(30);
const BASE_INTERVAL: TimeDelta = TimeDelta::days(1);
/// A base copy that has failed may have read the whole server.
const BASE_RETRY_DELAY: Duration = Duration::from_secs(30);
const KEPT_TIME: TimeDelta = TimeDelta::days(7);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_CONCURRENT_INSTANCES: usize = 8;

struct Archiver<'a> {
    api: &'a ApiState,
    destination: Destination,
    bucket: Bucket,
    pieces_saved: Notify,
}

async fn destination(api: &ApiState) -> Result<Option<Destination>> {
    Ok(queries::plan(&mut *api.sql().await?).await?.settings.destination)
}

/// Archives until the destination changes.
pub(crate) async fn run(api: ApiState) -> Result<Outcome> {
    let api = &api;
    let Some(destination) = destination(api).await? else { return Ok(Outcome::Done) };
    let work = async {
        let archiver = Archiver { api, bucket: Bucket::open(&destination)?, destination, pieces_saved: Notify::new() };
        tokio::select! {
            ended = archiver.follow_logs() => ended,
            ended = archiver.renew_bases() => ended,
            ended = archiver.expire() => ended,
        }
    };
    exclusively(api, "log-archive", work).await
}

impl Archiver<'_> {
    async fn follow_logs(&self) -> Result<()> {
        let mut changes = self.api.wakeups.backups.subscribe();
        while destination(self.api).await?.as_ref() == Some(&self.destination) {
            let next = tokio::time::Instant::now() + PIECE_INTERVAL;
            let instances = archived_log::instances(&mut *self.api.sql().await?).await?;
            let saving =
                |instance: String| async move { self.report(&instance, false, self.save_piece(&instance).await).await };
            futures_util::stream::iter(instances).for_each_concurrent(MAX_CONCURRENT_INSTANCES, saving).await;

            self.pieces_saved.notify_one();
            let _ = tokio::time::timeout_at(next, changes.changed()).await;
        }
        Ok(())
    }

    async fn report(&self, instance: &str, is_base: bool, outcome: Result<()>) {
        let error = outcome.err().map(Error::message).inspect(|err| warn!(instance, is_base, err, "cannot archive"));
        // Without the database, the lock is lost as well.
        let _ =
            async { archived_log::record_outcome(&mut *self.api.sql().await?, instance, is_base, error).await }.await;
    }

    async fn save_piece(&self, instance: &str) -> Result<()> {
        let primary = flynn_instances::primary(self.api, instance).await?;
        let mark = primary.mark_log().await.map_err(request_error)?;
        let last = archived_log::newest(&mut *self.api.sql().await?, instance, false).await?;
        let mut last = last.filter(|last| (mark.oldest..=mark.position).contains(&last.position));
        if let Some(former) = last.as_ref().filter(|last| last.origin != mark.origin) {
            if primary.continues_log(&former.origin, former.position).await.map_err(request_error)? {
                self.drop_base_after(former).await?;
            } else {
                last = None;
            }
        }

        let (series, start) = match last {
            Some(last) if last.position == mark.position => {
                return self.record(&Archived { at: mark.time, ..last }).await;
            }
            Some(last) => (last.series, last.position),
            None => (Uuid::new_v4(), mark.file_start),
        };
        let piece = Archived {
            id: Uuid::new_v4(),
            instance: instance.to_owned(),
            series,
            origin: mark.origin,
            is_base: false,
            position: mark.position,
            file_start: mark.file_start,
            at: mark.time,
        };
        let log = primary.read_log(start, piece.position).await.map_err(request_error)?;
        self.bucket.write(&piece.object_name(), streams::compress(streams::from_body(log.bytes)), 0).await?;

        // PostgreSQL overwrites the files that it has dropped, even those that are being read. The next primary has the piece too.
        let is_mariadb = InstanceName::parse(instance).is_some_and(|name| *name.engine == Engine::MARIADB);
        let doubt = match primary.mark_log().await {
            Ok(later) if later.oldest > start => {
                failure("the server writes its log faster than the destination takes it")
            }
            Err(err) if !is_mariadb => request_error(err),
            _ => return self.record(&piece).await,
        };
        self.bucket.delete(&piece.object_name()).await?;
        Err(doubt)
    }

    /// A base copy that is newer than a former primary's last piece may have commits that a recovery has lost.
    async fn drop_base_after(&self, last: &Archived) -> Result<()> {
        let base = archived_log::newest(&mut *self.api.sql().await?, &last.instance, true).await?;
        let Some(base) = base.filter(|base| base.series == last.series && base.at > last.at) else { return Ok(()) };

        archived_log::delete(&mut *self.api.sql().await?, base.id).await?;
        Ok(self.bucket.delete(&base.object_name()).await?)
    }

    /// Fails if the object has gone to a former destination.
    async fn record(&self, archived: &Archived) -> Result<()> {
        let mut transaction = flynn_database::begin(&self.api.pool).await?;
        sqlx::query("SELECT FROM backup_settings FOR SHARE").execute(&mut *transaction).await?;
        if queries::plan(&mut transaction).await?.settings.destination.as_ref() != Some(&self.destination) {
            return Err(failure("the destination has changed"));
        }
        archived_log::save(&mut transaction, archived).await?;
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
        if last.is_some_and(|last| last.series == piece.series && piece.at - last.at < BASE_INTERVAL) {
            return Ok(());
        }

        let base = Archived { id: Uuid::new_v4(), is_base: true, position: piece.file_start, ..piece };
        let (primary, size) =
            (flynn_instances::primary(self.api, instance).await?, location::used_bytes(self.api).await?);
        let copy = primary.base_copy().await.map_err(request_error)?;
        self.bucket.write(&base.object_name(), streams::compress(streams::from_body(copy.bytes)), size).await?;

        // MariaDB's log has whole seconds.
        tokio::time::sleep(Duration::from_secs(1)).await;
        match primary.mark_log().await {
            Ok(end) if end.origin == base.origin => self.record(&Archived { at: end.time, ..base }).await,
            _ => Ok(self.bucket.delete(&base.object_name()).await?), // the next series gets its own
        }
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
