//! Decides which copies have expired. Pure.
//!
//! Each item is thinned out on its own, so the failures of one item never cost another item a copy.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, TimeDelta, Utc};
use flynn_types::backup::{BackupCopy, BackupSettings, CopyState};

use super::record::DAMAGED;

const KEPT_ON_HOSTS: usize = 3;
/// Of each state, among the copies that are newer than the last usable one.
const KEPT_FAILURES: usize = 3;
/// A volume may be given up long after its host was lost, and its last copy is needed only then.
const GONE_ITEM_GRACE: TimeDelta = TimeDelta::days(7);

/// The finished copies of one item.
#[derive(Default)]
pub(super) struct History<'a> {
    /// Newest first, each with whether it is on a host.
    pub(super) copies: Vec<(&'a BackupCopy, bool)>,
    /// The last copy has not fitted on a host.
    pub(super) needs_room: bool,
    pub(super) gone_since: Option<DateTime<Utc>>,
    /// The backup whose own archive holds the item's last good copy, as the archives of earlier releases do.
    pub(super) last_good_archive: Option<&'a str>,
}

/// The days, weeks and months that have a copy already. Only those count, so a long outage deletes nothing.
#[derive(Clone)]
struct Periods([(&'static str, u16, BTreeSet<String>); 3]);

impl Periods {
    fn new(settings: &BackupSettings) -> Self {
        let limits = [("%F", settings.keep_daily), ("%G-%V", settings.keep_weekly), ("%Y-%m", settings.keep_monthly)];
        Self(limits.map(|(format, limit)| (format, limit, BTreeSet::new())))
    }

    /// Returns whether a copy of this time is the first one of a period that is kept. Takes the times newest first.
    fn take(&mut self, time: DateTime<Utc>) -> bool {
        let mut is_first = false;
        for (format, limit, seen) in &mut self.0 {
            is_first |= seen.len() < usize::from(*limit) && seen.insert(time.format(format).to_string());
        }
        is_first
    }
}

/// Takes the histories by item, where the platform's has the empty id. Returns the item and the backup of each expired copy.
pub(super) fn expired<'a>(
    histories: &BTreeMap<&'a str, History<'a>>,
    settings: &BackupSettings,
    now: DateTime<Utc>,
) -> BTreeSet<(&'a str, &'a str)> {
    let platform = histories.get("");
    let is_short_of_room = platform.is_some_and(|platform| platform.needs_room);
    let mut kept_backups = platform.map(|platform| kept(platform, is_short_of_room, settings, now)).unwrap_or_default();

    let is_given_up = |history: &History<'_>| history.gone_since.is_some_and(|since| now - since > GONE_ITEM_GRACE);
    kept_backups.extend(histories.values().filter(|it| !is_given_up(it)).filter_map(|it| it.last_good_archive));

    let mut expired = BTreeSet::new();
    for (item, history) in histories {
        let mut kept = kept(history, is_short_of_room || history.needs_room, settings, now);
        if item.is_empty() {
            kept.clone_from(&kept_backups);
        }

        // Nothing thins out an item that gets no new copies. Its copies still belong to the backups that are kept.
        if is_given_up(history) {
            kept.retain(|backup| kept_backups.contains(backup));
        }

        let backups = history.copies.iter().map(|(copy, _)| copy.backup.as_str());
        expired.extend(backups.filter(|backup| !kept.contains(backup)).map(|backup| (*item, backup)));
    }
    expired
}

/// Returns the backups of the copies that stay.
fn kept<'a>(
    history: &History<'a>,
    needs_room: bool,
    settings: &BackupSettings,
    now: DateTime<Utc>,
) -> BTreeSet<&'a str> {
    let limit_on_hosts = if needs_room { 1 } else { KEPT_ON_HOSTS };
    let mut usable_periods = Periods::new(settings);
    let mut unproven_periods = Periods::new(settings);

    let mut kept = BTreeSet::new();
    let mut newer: BTreeMap<CopyState, usize> = BTreeMap::new();
    for (copy, is_on_host) in &history.copies {
        let count = |state| newer.get(&state).copied().unwrap_or_default();
        let newer_usable = count(CopyState::Good) + count(CopyState::Stored);

        let mut is_kept = copy.state == CopyState::Good && count(CopyState::Good) == 0;
        let time = copy.created_at.0.unwrap_or(now);
        if copy.state.is_usable() && *is_on_host {
            is_kept |= newer_usable < limit_on_hosts;
        } else if copy.state.is_usable() {
            is_kept |= usable_periods.take(time) || newer_usable == 0 || now - time < TimeDelta::days(1);
        } else if newer_usable == 0 {
            is_kept |= match copy.state {
                CopyState::Unproven if *is_on_host => count(copy.state) < limit_on_hosts,
                // A volume that is always too busy for an exact copy has no other history.
                CopyState::Unproven => unproven_periods.take(time) || count(copy.state) < KEPT_FAILURES,
                state => count(state) < KEPT_FAILURES,
            };
        } else if copy.error.starts_with(DAMAGED) {
            // Most of its data may still be readable. It stays as long as a usable copy would, but displaces none.
            is_kept |= if *is_on_host { newer_usable < limit_on_hosts } else { usable_periods.clone().take(time) };
        }

        if is_kept {
            kept.insert(copy.backup.as_str());
        }
        *newer.entry(copy.state).or_default() += 1;
    }
    kept
}

#[cfg(test)]
mod tests {
    use CopyState::{Failed, Good, Missing, Stored, Unproven};

    use super::*;

    const A_YEAR_THINNED: [i64; 14] = [0, 1, 2, 3, 4, 5, 6, 10, 17, 30, 60, 91, 121, 152];

    fn now() -> DateTime<Utc> {
        "2026-12-30T03:00:00Z".parse().unwrap()
    }

    /// Takes the states of nightly copies, newest first. The id of each backup is its age in days.
    fn nightly(first_age: i64, states: &[CopyState]) -> Vec<BackupCopy> {
        let mut copies = Vec::new();
        for (age, state) in (first_age..).zip(states) {
            let mut copy = BackupCopy::default();
            (copy.backup, copy.state) = (age.to_string(), *state);
            copy.created_at = (now() - TimeDelta::days(age)).into();
            copies.push(copy);
        }
        copies
    }

    fn history(copies: &[BackupCopy], is_on_host: bool) -> History<'_> {
        History { copies: copies.iter().map(|copy| (copy, is_on_host)).collect(), ..History::default() }
    }

    /// Returns the ages of the copies that stay, for the platform and for one item.
    fn ages(platform: History<'_>, item: History<'_>, settings: &BackupSettings) -> [Vec<i64>; 2] {
        let histories = BTreeMap::from([("", platform), ("item", item)]);
        let expired = expired(&histories, settings, now());
        ["", "item"].map(|item| {
            let backups = histories[item].copies.iter().map(|(copy, _)| copy.backup.as_str());
            backups.filter(|backup| !expired.contains(&(item, backup))).map(|id| id.parse().unwrap()).collect()
        })
    }

    #[test]
    fn a_year_of_nights_thins_out_to_days_weeks_and_months_whatever_the_other_items_do() {
        let (good, failed) = (nightly(0, &[Good; 365]), nightly(0, &[Failed; 365]));
        let settings = BackupSettings::default();

        assert_eq!(ages(history(&good, false), history(&failed, false), &settings), [&A_YEAR_THINNED[..], &[0, 1, 2]]);
        assert_eq!(ages(history(&failed, false), history(&good, false), &settings), [&[0, 1, 2][..], &A_YEAR_THINNED]);
    }

    #[test]
    fn the_last_good_copy_outlasts_any_settings_and_failures() {
        let nothing = BackupSettings { keep_daily: 0, keep_weekly: 0, keep_monthly: 0, ..BackupSettings::default() };
        let platform = nightly(0, &[&[Failed; 200][..], &[Unproven; 200], &[Good; 2]].concat());
        let item = nightly(0, &[Missing, Stored, Stored, Good, Good]);

        let kept = ages(history(&platform, false), history(&item, false), &nothing);
        assert_eq!(kept, [&[0, 1, 2, 200, 201, 202, 400][..], &[0, 1, 3]]);
    }

    #[test]
    fn the_archive_of_an_earlier_release_stays_while_it_has_an_items_last_good_copy() {
        let (platform, failed) = (nightly(0, &[Good; 6]), nightly(0, &[Failed; 4]));
        let item = History { last_good_archive: Some("4"), ..history(&failed, true) };
        assert_eq!(ages(history(&platform, true), item, &BackupSettings::default())[0], [0, 1, 2, 4]);
    }

    #[test]
    fn a_volume_that_is_never_quiet_keeps_a_history_of_unproven_copies() {
        let copies = nightly(0, &[Unproven; 365]);
        assert_eq!(ages(History::default(), history(&copies, false), &BackupSettings::default())[1], A_YEAR_THINNED);
    }

    #[test]
    fn a_monthly_copy_in_which_a_restore_has_found_damage_stays_beside_the_next_one() {
        let mut copies = nightly(0, &[Good; 365]);
        for age in [60, 200] {
            (copies[age].state, copies[age].error) = (Unproven, format!("{DAMAGED} (bad byte)"));
        }
        let [_, kept] = ages(History::default(), history(&copies, false), &BackupSettings::default());
        assert_eq!(kept[9..], [30, 60, 61, 91, 121, 152]);
    }

    #[test]
    fn backups_without_volumes_displace_no_copy_of_a_volume() {
        let (platform, volume) = (nightly(0, &[Good; 4]), nightly(3, &[Good]));
        let kept = ages(history(&platform, true), history(&volume, true), &BackupSettings::default());
        assert_eq!(kept, [&[0, 1, 2][..], &[3]]);
    }

    #[test]
    fn hosts_make_room_at_the_cost_of_the_item_that_does_not_fit() {
        let (good, skipped) = (nightly(0, &[Good; 3]), nightly(0, &[Failed, Good, Good]));
        let too_large = || History { needs_room: true, ..history(&skipped, true) };
        let settings = BackupSettings::default();

        assert_eq!(ages(history(&good, true), too_large(), &settings), [&[0, 1, 2][..], &[0, 1]]);
        assert_eq!(ages(too_large(), history(&good, true), &settings), [&[0, 1][..], &[0]]);
    }

    #[test]
    fn the_copies_of_a_deleted_item_last_for_a_week_and_then_as_long_as_their_backups() {
        let (platform, item) = (nightly(0, &[Good; 365]), nightly(16, &[Good; 3]));
        for (days, kept) in [(6, &[16, 17, 18][..]), (8, &[17])] {
            let gone = History { gone_since: Some(now() - TimeDelta::days(days)), ..history(&item, false) };
            assert_eq!(ages(history(&platform, false), gone, &BackupSettings::default())[1], kept);
        }
    }
}
