//! Decides which backups have expired. Pure.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::backup::{BackupSettings, BackupState, StoredBackup};

const KEPT_ON_HOSTS: usize = 3;
/// Of each state, among those that are newer than the last good backup.
const KEPT_FAILURES: usize = 3;

/// Takes the backups newest first.
pub(crate) fn expired<'a>(
    backups: &[&'a StoredBackup],
    settings: &BackupSettings,
    now: DateTime<Utc>,
) -> BTreeSet<&'a str> {
    let mut expired = BTreeSet::new();
    let mut periods = [("%F", settings.keep_daily), ("%G-%V", settings.keep_weekly), ("%Y-%m", settings.keep_monthly)]
        .map(|(format, limit)| (format, usize::from(limit), BTreeSet::new()));
    let needs_room = backups.iter().find(|it| it.state.is_final()).is_some_and(|it| it.state == BackupState::Skipped);

    for (index, backup) in backups.iter().enumerate().filter(|(_, backup)| backup.state.is_final()) {
        let newer = |state| backups[..index].iter().filter(|it| it.state == state).count();
        let is_on_host = !backup.place.contains("://");
        let limit_on_hosts = if needs_room { 1 } else { KEPT_ON_HOSTS };

        let is_kept = match backup.state {
            BackupState::Good if is_on_host => newer(BackupState::Good) < limit_on_hosts,
            BackupState::Good => {
                let time = backup.created_at.0.unwrap_or(now);
                let mut is_kept = newer(BackupState::Good) == 0 || now - time < TimeDelta::days(1);
                // Only periods that have a backup count, so a long outage deletes nothing.
                for (format, limit, seen) in &mut periods {
                    is_kept |= seen.len() < *limit && seen.insert(time.format(format).to_string());
                }
                is_kept
            }
            BackupState::Unproven if is_on_host => {
                newer(BackupState::Good) == 0 && newer(backup.state) < limit_on_hosts
            }
            state => newer(BackupState::Good) == 0 && newer(state) < KEPT_FAILURES,
        };
        if !is_kept {
            expired.insert(backup.id.as_str());
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use BackupState::{Failed, Good, Skipped, Unproven};

    use super::*;

    /// Takes the states of nightly backups, newest first, and returns the ages in days of those that stay.
    fn kept(states: &[BackupState], place: &str, settings: &BackupSettings) -> Vec<i64> {
        let now: DateTime<Utc> = "2026-12-30T03:00:00Z".parse().unwrap();
        let mut backups = Vec::new();
        for (age, state) in (0..).zip(states) {
            let created_at = (now - TimeDelta::days(age)).into();
            backups.push(StoredBackup {
                id: age.to_string(),
                state: *state,
                created_at,
                place: place.into(),
                ..Default::default()
            });
        }
        let expired = expired(&Vec::from_iter(&backups), settings, now);
        backups.iter().filter(|it| !expired.contains(&*it.id)).map(|it| it.id.parse().unwrap()).collect()
    }

    #[test]
    fn a_year_of_nights_thins_out_to_days_weeks_and_months() {
        assert_eq!(
            kept(&[Good; 365], "s3://b", &BackupSettings::default()),
            [0, 1, 2, 3, 4, 5, 6, 10, 17, 30, 60, 91, 121, 152]
        );
    }

    #[test]
    fn the_last_good_backup_outlasts_any_settings_and_failures() {
        let nothing = BackupSettings { keep_daily: 0, keep_weekly: 0, keep_monthly: 0, ..BackupSettings::default() };
        let states = [&[Failed; 200][..], &[Unproven; 200], &[Good; 2]].concat();
        assert_eq!(kept(&states, "s3://b", &nothing), [0, 1, 2, 200, 201, 202, 400]);
    }

    #[test]
    fn hosts_keep_three_and_make_room_after_a_skipped_one() {
        assert_eq!(kept(&[Good; 5], "host0", &BackupSettings::default()), [0, 1, 2]);
        assert_eq!(kept(&[Skipped, Good, Good], "host0", &BackupSettings::default()), [0, 1]);
    }
}
