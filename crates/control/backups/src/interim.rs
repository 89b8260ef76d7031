//! Saves the platform between two backups, so that a lost cluster comes back with its newest releases, databases and volumes.
//!
//! An interim copy is no backup. It has no row in `stored_backups`, so it neither displaces a backup nor silences an alarm. Only a
//! bootstrap reads it. An item that no backup has seen yet gets its first copy with it, or that bootstrap would find no data.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_core::ApiState;
use flynn_destination::names;
use flynn_store::{Error, Result};
use flynn_types::backup::{BackupState, Destination, SCHEDULE_OFF, StoredBackup};
use futures_util::FutureExt as _;
use sqlx::PgConnection;
use tracing::{info, warn};

use crate::items::Listing;
use crate::location::{BackupLocation, FileName};
use crate::queries::{self, Plan};
use crate::{copies, run};

/// People change several things in a row.
const SETTLING_DELAY: TimeDelta = TimeDelta::minutes(10);
/// A copy holds all pushed code. This leaves a quarter of the promised hour for making it.
const MIN_INTERVAL: TimeDelta = TimeDelta::minutes(45);
const KEPT_TIME: TimeDelta = TimeDelta::days(1);
/// The log of a new database can be restored only with a platform that knows the database. The log covers seven days.
const KEPT_TIME_WITH_NEW_ITEMS: TimeDelta = TimeDelta::days(8);

/// Scratch servers are deployed for every proof, so system apps do not count.
const FIRST_CHANGE: &str = "SELECT min(changed_at) FROM (
        SELECT app_id, finished_at AS changed_at FROM deployments
        UNION ALL SELECT app_id, created_at FROM app_resources
        UNION ALL SELECT app_id, created_at FROM volumes WHERE NOT delete_on_stop
    ) changes JOIN apps USING (app_id) WHERE changed_at > $1 AND meta->>'flynn-system-app' IS DISTINCT FROM 'true'";

/// Lists the items that may have replaced one of those in `$1`: an app has, or has had, both for the same purpose.
const SUCCESSORS: &str = "WITH items AS (
        SELECT resource_id::text AS id, app_id, provider_id::text AS purpose FROM app_resources JOIN resources USING (resource_id)
        UNION ALL SELECT volume_id::text, app_id, concat(job_type, ' ', path) FROM volumes
    ) SELECT DISTINCT later.id FROM items later JOIN items earlier USING (app_id, purpose) WHERE earlier.id = ANY($1)";

struct InterimCopy {
    id: String,
    created_at: DateTime<Utc>,
    has_new_items: bool,
    is_good: bool,
    error: String,
}

/// The saved states of the platform at the destination.
pub(crate) struct History {
    destination: Destination,
    last_good_backup: StoredBackup,
    /// Newest first.
    copies: Vec<InterimCopy>,
}

impl History {
    /// Returns `None` if the cluster makes no interim copies. A bootstrap could not use them without a good backup.
    pub(crate) async fn read(sql: &mut PgConnection, plan: &Plan, backups: &[StoredBackup]) -> Result<Option<Self>> {
        let destination = plan.settings.destination.clone().filter(|_| plan.settings.schedule != SCHEDULE_OFF);
        let Some(destination) = destination else { return Ok(None) };
        let last_good = backups.iter().find(|it| it.state == BackupState::Good && it.place == destination.url);
        let Some(last_good_backup) = last_good.cloned() else { return Ok(None) };

        // A restored cluster has the rows of the former one, whose files it must leave alone.
        let rows = sqlx::query_as(
            "SELECT c.id, created_at, has_new_items, is_good, error FROM interim_copies c, backup_settings
             WHERE c.id LIKE '%-' || writer ORDER BY created_at DESC",
        );
        let mut copies = Vec::new();
        for (id, created_at, has_new_items, is_good, error) in rows.fetch_all(sql).await? {
            copies.push(InterimCopy { id, created_at, has_new_items, is_good, error });
        }
        Ok(Some(Self { destination, last_good_backup, copies }))
    }

    fn saved_at(&self) -> DateTime<Utc> {
        let interim = self.copies.iter().find(|copy| copy.is_good).map(|copy| copy.created_at);
        interim.max(self.last_good_backup.created_at.0).unwrap_or_default()
    }

    /// Returns the reason why the newest changes are not saved.
    pub(crate) fn failure(&self) -> Option<&str> {
        let last = self.copies.iter().find(|copy| copy.is_good || !copy.error.is_empty())?;
        (last.created_at > self.saved_at()).then_some(&last.error)
    }

    pub(crate) async fn is_due(&self, sql: &mut PgConnection, now: DateTime<Utc>) -> Result<bool> {
        if self.copies.first().is_some_and(|last| now - last.created_at < MIN_INTERVAL) {
            return Ok(false);
        }
        let first_change: Option<DateTime<Utc>> =
            sqlx::query_scalar(FIRST_CHANGE).bind(self.saved_at()).fetch_one(sql).await?;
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
                is_superseded || index > 0
            };
            if is_expired {
                expired.push(&*copy.id);
            }
        }
        expired
    }

    /// The caller has the lock of backups.
    pub(crate) async fn delete_expired(&self, api: &ApiState) -> Result<()> {
        let place = BackupLocation::Bucket(self.destination.clone());
        for id in self.expired(Utc::now()) {
            if let Err(err) = place.delete(api, FileName::of_backup(id)).await {
                warn!(id, err = err.message(), "cannot delete an interim copy: trying again after the next backup");
                break;
            }
            sqlx::query("DELETE FROM interim_copies WHERE id = $1").bind(id).execute(&mut *api.sql().await?).await?;
        }
        Ok(())
    }

    /// The caller has the lock of backups. Fails only if the result cannot be recorded.
    pub(crate) async fn make_copy(&self, api: &ApiState) -> Result<()> {
        let now = Utc::now();
        let id = names::interim_id(now, names::writer_of(&self.last_good_backup.id));
        let known = self.known_items(&mut *api.sql().await?).await?;
        let has_new_items = Listing::read(api).await?.items.iter().any(|item| !known.contains(&item.listed.id));
        let successors = sqlx::query_scalar(SUCCESSORS).bind(Vec::from_iter(known.iter().cloned()));
        let successors: Vec<String> = successors.fetch_all(&mut *api.sql().await?).await?;

        let insert = sqlx::query("INSERT INTO interim_copies VALUES ($1, $2, $3)");
        insert.bind(&id).bind(now).bind(has_new_items).execute(&mut *api.sql().await?).await?;

        let backup = StoredBackup { id, created_at: now.into(), ..StoredBackup::default() };
        let place = BackupLocation::Bucket(self.destination.clone());
        let outcome = run::make_interim(api, &backup, place, &known, &successors).boxed().await;

        let error = outcome.err().map(Error::message).unwrap_or_default();
        info!(id = backup.id, error, "an interim copy has ended");
        let update = sqlx::query("UPDATE interim_copies SET is_good = $2 = '', error = $2 WHERE id = $1");
        update.bind(&backup.id).bind(queries::one_line(&error)).execute(&mut *api.sql().await?).await?;
        Ok(())
    }

    /// Returns the items that have a copy, and those for which the last backup could make none.
    async fn known_items(&self, sql: &mut PgConnection) -> Result<BTreeSet<String>> {
        let mut known = BTreeSet::new();
        for copy in copies::list(sql, None).await? {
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
