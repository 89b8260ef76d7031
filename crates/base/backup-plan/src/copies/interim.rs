//! Saves the platform between two backups, so that a lost cluster comes back with its newest releases, databases and volumes.
//!
//! An interim copy is no backup. It has no row in `stored_backups`, so it neither displaces a backup nor silences an alarm. Only a
//! bootstrap reads it. An item that no backup has seen yet gets its first copy with it, or that bootstrap would find no data.

use std::collections::BTreeSet;
use std::io::Result;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_destination::names;
use flynn_types::backup::{BackupSettings, BackupState, Destination, SCHEDULE_OFF, StoredBackup};
use futures_util::FutureExt as _;
use tracing::{info, warn};

use super::effects::Cluster;
use super::expiry::{LATE_FILE_WINDOW, delete_file};
use super::record::{BackupLocation, FileName, Record};
use super::run;

/// People change several things in a row.
const SETTLING_DELAY: TimeDelta = TimeDelta::minutes(10);
/// A copy holds all pushed code. This leaves a quarter of the promised hour for making it.
const MIN_INTERVAL: TimeDelta = TimeDelta::minutes(45);
const KEPT_TIME: TimeDelta = TimeDelta::days(1);
/// The log of a new database can be restored only with a platform that knows the database. The log covers seven days.
const KEPT_TIME_WITH_NEW_ITEMS: TimeDelta = TimeDelta::days(8);

#[derive(Clone, Default)]
pub struct InterimCopy {
    pub id: String,
    pub created_at: DateTime<Utc>,
    pub has_new_items: bool,
    pub is_good: bool,
    /// Is also empty while the copy is being made, and after an interruption.
    pub error: String,
}

/// The saved states of the platform at the destination.
pub struct History {
    destination: Destination,
    last_good_backup: StoredBackup,
    /// Newest first.
    copies: Vec<InterimCopy>,
}

impl History {
    /// Returns `None` if the cluster makes no interim copies. A bootstrap could not use them without a good backup.
    ///
    /// Takes the backups and the copies newest first.
    pub fn new(settings: &BackupSettings, backups: &[StoredBackup], copies: Vec<InterimCopy>) -> Option<Self> {
        let destination = settings.destination.clone().filter(|_| settings.schedule != SCHEDULE_OFF)?;
        let last_good = backups.iter().find(|it| it.state == BackupState::Good && it.place == destination.url)?;
        Some(Self { destination, last_good_backup: last_good.clone(), copies })
    }

    pub(super) async fn read(cluster: &impl Cluster, records: &[Record]) -> Result<Option<Self>> {
        let settings = cluster.settings().await?;
        let backups: Vec<_> = records.iter().map(|record| record.backup.clone()).collect();
        let Some(history) = Self::new(&settings, &backups, Vec::new()) else { return Ok(None) };
        Ok(Some(Self { copies: cluster.interim_copies().await?, ..history }))
    }

    fn saved_at(&self) -> DateTime<Utc> {
        let interim = self.copies.iter().find(|copy| copy.is_good).map(|copy| copy.created_at);
        interim.max(self.last_good_backup.created_at.0).unwrap_or_default()
    }

    /// Returns the reason why the newest changes are not saved.
    pub fn failure(&self) -> Option<&str> {
        let last = self.copies.iter().find(|copy| copy.is_good || !copy.error.is_empty())?;
        (last.created_at > self.saved_at()).then_some(&last.error)
    }

    pub(super) async fn is_due(&self, cluster: &impl Cluster) -> Result<bool> {
        let now = cluster.now();
        if self.copies.first().is_some_and(|last| now - last.created_at < MIN_INTERVAL) {
            return Ok(false);
        }
        let first_change = cluster.first_change_after(self.saved_at()).await?;
        Ok(first_change.is_some_and(|time| now - time > SETTLING_DELAY))
    }

    fn expired(&self, now: DateTime<Utc>) -> Vec<&str> {
        let mut expired = Vec::new();
        for (index, copy) in self.copies.iter().enumerate() {
            let kept_time = if copy.has_new_items { KEPT_TIME_WITH_NEW_ITEMS } else { KEPT_TIME };
            let is_superseded = copy.created_at < self.saved_at();

            // The newest failure stays for the alarm, and delays the next attempt.
            let is_expired = if copy.is_good {
                is_superseded && now - copy.created_at > kept_time
            } else {
                let may_get_late_file = copy.error.is_empty() && now - copy.created_at < LATE_FILE_WINDOW;
                (is_superseded || index > 0) && !may_get_late_file
            };
            if is_expired {
                expired.push(&*copy.id);
            }
        }
        expired
    }

    /// The caller has the lock of backups.
    pub(super) async fn delete_expired(&self, cluster: &impl Cluster) -> Result<()> {
        let place = BackupLocation::Bucket(self.destination.clone());
        for id in self.expired(cluster.now()) {
            if let Err(err) = delete_file(cluster, &place, FileName::of_backup(id)).await {
                warn!(id, %err, "cannot delete an interim copy: trying again after the next backup");
                break;
            }
            cluster.delete_interim_copy(id).await?;
        }
        Ok(())
    }

    /// The caller has the lock of backups. Fails only if the result cannot be recorded.
    pub(super) async fn make_copy(&self, cluster: &impl Cluster) -> Result<()> {
        let created_at = cluster.now();
        let id = names::interim_id(created_at, names::writer_of(&self.last_good_backup.id));
        let known = self.known_items(cluster).await?;
        let has_new_items = !cluster.present_items().await?.is_subset(&known);
        let successors = cluster.successors(&known).await?;

        let copy = InterimCopy { id: id.clone(), created_at, has_new_items, ..InterimCopy::default() };
        cluster.begin_interim_copy(&copy).await?;

        let backup = StoredBackup { id, created_at: created_at.into(), ..StoredBackup::default() };
        let place = BackupLocation::Bucket(self.destination.clone());
        let outcome = run::make_interim(cluster, &backup, place, &known, &successors).boxed().await;

        let error = outcome.err().map(|err| err.to_string()).unwrap_or_default();
        info!(id = backup.id, error, "an interim copy has ended");
        cluster.end_interim_copy(&backup.id, &error).await
    }

    /// Returns the items that have a copy, and those for which the last backup could make none.
    async fn known_items(&self, cluster: &impl Cluster) -> Result<BTreeSet<String>> {
        let mut known = BTreeSet::new();
        for copy in cluster.copies().await? {
            if copy.summary.state.has_data() || copy.summary.backup == self.last_good_backup.id {
                known.insert(copy.summary.item);
            }
        }
        Ok(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours_ago(hours: i64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH - TimeDelta::hours(hours)
    }

    /// The id of each copy is its age in hours, with `+` if it has new items, and `!` if it has failed.
    fn history(backup_age: i64, ids: &str) -> History {
        let mut copies = Vec::new();
        for id in ids.split(' ') {
            copies.push(InterimCopy {
                id: id.to_owned(),
                created_at: hours_ago(id.trim_end_matches(['+', '!']).parse().unwrap()),
                has_new_items: id.contains('+'),
                is_good: !id.contains('!'),
                error: id.matches('!').collect(),
            });
        }
        let last_good_backup = StoredBackup { created_at: hours_ago(backup_age).into(), ..StoredBackup::default() };
        History { destination: Destination::default(), last_good_backup, copies }
    }

    #[test]
    fn a_copy_lasts_for_a_day_or_as_long_as_the_log_of_its_new_database() {
        assert_eq!(history(5, "1! 2! 3 23 25 100+ 200+").expired(hours_ago(0)), ["2!", "25", "200+"]);
        assert_eq!(history(700, "300 400").expired(hours_ago(0)), ["400"], "the newest state always stays");
    }

    #[test]
    fn a_failure_is_reported_until_the_platform_is_saved_again() {
        assert_eq!(history(5, "1! 2").failure(), Some("!"));
        assert_eq!(history(5, "1 2!").failure(), None);
        assert_eq!(history(1, "2!").failure(), None);
    }
}
