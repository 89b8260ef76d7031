//! Repeats the steps of `flynn_backup_plan::logs` for each server of PostgreSQL and MariaDB.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use chrono::Utc;
use flynn_background::Outcome;
use flynn_backup_plan::logs::{Archiver, Upkeep};
use flynn_core::ApiState;
use flynn_destination::Bucket;
use flynn_store::Result;
use flynn_types::backup::Destination;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use crate::driver::LogDriver;
use crate::exclusive::exclusively;
use crate::{archived_log, logged_databases, queries};

pub(crate) const PIECE_INTERVAL: Duration = Duration::from_secs(30);
/// A base copy that has failed may have read the whole server.
const BASE_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Each round lists all objects of the archive.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(3600);
const MAX_CONCURRENT_INSTANCES: usize = 8;

struct Rounds<'a> {
    api: &'a ApiState,
    driver: &'a LogDriver,
    archiver: Archiver<'a, LogDriver>,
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
        let driver = &LogDriver { api: api.clone(), bucket: Bucket::open(&destination)?, destination };
        let rounds = Rounds { api, driver, archiver: Archiver::new(driver), pieces_saved: Notify::new() };
        tokio::select! {
            ended = rounds.follow_logs() => ended,
            ended = rounds.renew_bases() => ended,
            ended = rounds.keep_up() => ended,
        }
    };
    exclusively(api, "log-archive", work).await
}

impl Rounds<'_> {
    async fn instances(&self) -> Result<Vec<String>> {
        logged_databases::servers(&mut *self.api.sql().await?).await
    }

    async fn follow_logs(&self) -> Result<()> {
        let mut changes = self.api.wakeups.backups.subscribe();
        while destination(self.api).await?.as_ref() == Some(&self.driver.destination) {
            let (next, deadline) = (Instant::now() + PIECE_INTERVAL, Utc::now() + PIECE_INTERVAL);
            let saving = |instance: String| async move {
                self.report(&instance, false, self.archiver.save_pieces(&instance, deadline).boxed().await).await;
                self.archiver.hold_log(&instance).await;
            };
            stream::iter(self.instances().await?).for_each_concurrent(MAX_CONCURRENT_INSTANCES, saving).await;

            self.pieces_saved.notify_one();
            let _ = tokio::time::timeout_at(next, changes.changed()).await;
        }

        // With new credentials the archive goes on. Otherwise its pieces are forgotten, and this releases the log.
        let holding = |instance: String| async move { self.archiver.hold_log(&instance).await };
        stream::iter(self.instances().await?).for_each_concurrent(MAX_CONCURRENT_INSTANCES, holding).await;
        Ok(())
    }

    async fn renew_bases(&self) -> Result<()> {
        let mut failures = 0;
        loop {
            self.pieces_saved.notified().await;
            let mut has_failed = false;
            for instance in self.instances().await? {
                let outcome = self.archiver.save_base_if_due(&instance).boxed().await;
                has_failed |= outcome.is_err();
                self.report(&instance, true, outcome).await;
            }

            failures = if has_failed { 30.min(failures + 1) } else { 0 };
            tokio::time::sleep(BASE_RETRY_DELAY * failures).await;
        }
    }

    async fn keep_up(&self) -> Result<()> {
        let mut upkeeps: BTreeMap<String, Upkeep> = BTreeMap::new();
        loop {
            let logged = self.instances().await?;
            let mut instances = archived_log::instances(&mut *self.api.sql().await?).await?;
            instances.extend(logged.iter().cloned());
            upkeeps.retain(|instance, _| instances.contains(instance));

            for instance in instances {
                let upkeep = upkeeps.entry(instance.clone()).or_default();
                if let Err(err) = upkeep.run(self.driver, &instance, logged.contains(&instance)).boxed().await {
                    warn!(instance, %err, "cannot check the archived log and delete its expired parts");
                }
            }
            tokio::time::sleep(UPKEEP_INTERVAL).await;
        }
    }

    async fn report(&self, instance: &str, is_base: bool, outcome: io::Result<()>) {
        let error = outcome.err().map(|err| err.to_string());
        if let Some(err) = &error {
            warn!(instance, is_base, err, "cannot archive");
        }
        // Without the database, the lock is lost as well.
        let _ =
            async { archived_log::record_outcome(&mut *self.api.sql().await?, instance, is_base, error).await }.await;
    }
}
