//! Decides which times the archive of one server offers, and which objects restore each of them. Pure.

use std::collections::BTreeMap;

use chrono::{DateTime, SubsecRound as _, TimeDelta, Utc};
use flynn_types::backup::TimeRange;

use super::record::Archived;

pub struct BaseCopy {
    pub record: Archived,
    /// The time of the newest piece of its series.
    pub log_end: Option<DateTime<Utc>>,
}

impl BaseCopy {
    /// Returns the last time that this copy restores, if it restores any.
    pub(super) fn last_time(&self) -> Option<DateTime<Utc>> {
        let log_end = self.log_end?;
        let last_time = self.record.usable_until.map_or(log_end, |time| time.min(log_end));
        (last_time >= self.record.at).then_some(last_time)
    }
}

/// Returns the base copies among the records of a server, oldest first.
pub fn base_copies(records: &[Archived]) -> Vec<BaseCopy> {
    let mut log_ends = BTreeMap::new();
    for piece in records.iter().filter(|it| !it.is_base) {
        let end = log_ends.entry(piece.series).or_insert(piece.at);
        *end = piece.at.max(*end);
    }

    let mut bases = Vec::new();
    for base in records.iter().filter(|it| it.is_base) {
        bases.push(BaseCopy { record: base.clone(), log_end: log_ends.get(&base.series).copied() });
    }
    bases.sort_by_key(|base| base.record.at);
    bases
}

/// Takes the base copies oldest first. Returns the times after `since` that can be restored, rounded inwards to seconds.
pub fn ranges(bases: &[BaseCopy], since: DateTime<Utc>) -> Vec<TimeRange> {
    let mut spans: Vec<(&Archived, DateTime<Utc>)> = Vec::new();
    for base in bases {
        let Some(last_time) = base.last_time() else { continue };
        match spans.last_mut() {
            Some((first, end)) if first.series == base.record.series && base.record.at <= *end => {
                *end = last_time.max(*end);
            }
            _ => spans.push((&base.record, last_time)),
        }
    }

    let mut ranges = Vec::new();
    for (first, end) in spans {
        let from = first.at.max(since).trunc_subsecs(0) + TimeDelta::seconds(1);
        let to = end.trunc_subsecs(0);
        if from <= to {
            ranges.push(TimeRange { from: from.into(), to: to.into() });
        }
    }
    ranges
}

/// Returns the pieces that a replay of this base copy may read, in their order.
pub(super) fn pieces_after<'a>(records: &'a [Archived], base: &Archived) -> Vec<&'a Archived> {
    let mut pieces = Vec::from_iter(records);
    pieces.retain(|it| !it.is_base && it.series == base.series && it.position > base.position);
    pieces.sort_by_key(|piece| piece.position);
    pieces
}

/// Returns the last base copy that restores a time, followed by the pieces up to that time.
pub fn needed_for(records: &[Archived], time: DateTime<Utc>) -> Option<Vec<Archived>> {
    let bases = base_copies(records);
    let base = bases.into_iter().rfind(|base| base.record.at <= time && base.last_time() >= Some(time))?.record;

    let pieces = pieces_after(records, &base);
    let last = pieces.iter().position(|piece| piece.at >= time)?;
    Some(std::iter::once(base).chain(pieces[..=last].iter().copied().cloned()).collect())
}
