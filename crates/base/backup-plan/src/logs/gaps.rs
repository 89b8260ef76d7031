//! Explains why a series has ended, and finds the gaps that lost objects have left within a series. Pure.

use std::collections::BTreeMap;

use chrono::{DateTime, SubsecRound as _, TimeDelta, Utc};
use flynn_types::backup::{ArchiveGap, LogMark};

use super::record::Archived;
use super::times::BaseCopy;

pub const LOST_OBJECT: &str = "a file of the archive has vanished from the destination";

/// Such an origin is a bare server id of MariaDB, or has the time at which PostgreSQL started.
fn is_of_earlier_release(origin: &str) -> bool {
    origin.parse::<u64>().is_ok() || origin.contains(' ')
}

/// Returns why a primary cannot continue the log after the last piece.
pub(super) fn reason(last: &Archived, mark: &LogMark) -> &'static str {
    if last.origin != mark.origin && (is_of_earlier_release(&last.origin) || is_of_earlier_release(&mark.origin)) {
        "a server of an earlier release was restarted or replaced"
    } else if last.position >= mark.oldest {
        "the server was upgraded or recovered, and its log does not follow the archived one"
    } else if last.origin == mark.origin {
        "more log waited for the destination than the server could keep"
    } else {
        "the new primary lacked the log that was still waiting for the destination"
    }
}

/// Takes the base copies oldest first. Returns the times that their series would restore if no object had vanished.
fn lost_times(bases: &[BaseCopy]) -> Vec<(DateTime<Utc>, DateTime<Utc>)> {
    let mut lost = Vec::new();
    let mut by_series = BTreeMap::new();
    for base in bases {
        let (reached, _) = by_series.entry(base.record.series).or_insert((base.record.at, base.log_end));
        let Some(last_time) = base.last_time() else { continue };
        lost.push((*reached, base.record.at));
        *reached = last_time.max(*reached);
    }

    lost.extend(by_series.into_values().filter_map(|(reached, log_end)| Some((reached, log_end?))));
    lost.retain(|(from, to)| from < to);
    lost
}

/// Adds the lost times to the gaps between the series of a server. Returns the gaps that end after `since`, oldest first.
pub fn with_lost_times(mut gaps: Vec<ArchiveGap>, bases: &[BaseCopy], since: DateTime<Utc>) -> Vec<ArchiveGap> {
    for (from, to) in lost_times(bases).into_iter().filter(|(_, to)| *to > since) {
        let (from, to) = (from.trunc_subsecs(0), to.trunc_subsecs(0));

        // The loss may have ended its series.
        match gaps.iter_mut().find(|gap| gap.reason == LOST_OBJECT && gap.from.0 == Some(to)) {
            Some(gap) => gap.from = from.into(),
            None => {
                let mut gap = ArchiveGap::default();
                (gap.from, gap.to) = (from.into(), Some((to + TimeDelta::seconds(1)).into()));
                LOST_OBJECT.clone_into(&mut gap.reason);
                gaps.push(gap);
            }
        }
    }
    gaps.sort_by_key(|gap| gap.from);
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_object_is_a_gap_unless_another_base_copy_covers_its_times() {
        let day = |days| DateTime::UNIX_EPOCH + TimeDelta::days(days);
        for (first_until, second_until, expected) in [
            (None, None, None),
            (None, Some(0), None),
            (Some(2), None, Some((2, 4))),
            (Some(0), None, Some((1, 4))),
            (Some(5), Some(5), Some((5, 7))),
        ] {
            let bases = [(1, first_until), (4, second_until)].map(|(at, until): (i64, Option<i64>)| BaseCopy {
                record: Archived { at: day(at), usable_until: until.map(day), ..Archived::default() },
                log_end: Some(day(7)),
            });
            assert_eq!(lost_times(&bases), Vec::from_iter(expected.map(|(from, to)| (day(from), day(to)))));
        }
    }

    #[test]
    fn each_kind_of_break_has_its_reason() {
        for (former, position, present, words) in [
            ("gtid-7", 99, "gtid-7", "more log waited"),
            ("gtid-7", 99, "gtid-8", "the new primary lacked"),
            ("gtid-7", 150, "gtid-8", "recovered"),
            ("1-1-0", 900, "2-1-0", "upgraded"),
            ("7", 1 << 38, "gtid-8", "earlier release"),
            ("7", 99, "7", "more log waited"),
        ] {
            let at = Utc::now();
            let last = Archived { origin: former.to_owned(), position, at, ..Archived::default() };
            let mark = LogMark { origin: present.to_owned(), time: at, position: 200, file_start: 199, oldest: 100 };
            assert!(reason(&last, &mark).contains(words), "{former} to {present}");
        }
    }
}
