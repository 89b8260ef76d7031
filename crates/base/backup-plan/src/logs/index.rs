//! Decides when the records of the archive are written to the bucket. Pure. [`flynn_destination::log_index`] has the format.
//!
//! Every controller starts with all records, so an interruption leaves no hole, and earlier releases' pieces are indexed too.

use chrono::{DateTime, TimeDelta, Utc};
use flynn_destination::log_index::Summary;

const GENERATION_LIFETIME: TimeDelta = TimeDelta::hours(1);
/// A restore reads all additions of a generation.
const MAX_ADDITIONS: usize = 300;
/// An addition repeats the pieces of this time, because a new primary's clock may be behind.
const OVERLAP: TimeDelta = TimeDelta::minutes(5);

/// The objects that a controller has written since its last full index. The controller forgets them after any failure.
pub struct Generation {
    pub id: String,
    pub started_at: DateTime<Utc>,
    pub additions: usize,
    /// That of the last object.
    pub summary: Summary,
}

pub enum Step {
    Wait,
    /// Writes all records as a new generation.
    Start,
    /// Adds an object with all base copies, and with the pieces of each of these servers that are later than its time.
    Add(Vec<(String, DateTime<Utc>)>),
}

/// The records that the step writes must be from the same snapshot as the `summary`.
pub fn next_step(current: Option<&Generation>, summary: &Summary, now: DateTime<Utc>) -> Step {
    match current {
        None if summary.ranges.is_empty() => Step::Wait,
        Some(last) if now - last.started_at < GENERATION_LIFETIME && last.additions < MAX_ADDITIONS => {
            if last.summary == *summary { Step::Wait } else { Step::Add(changes(&last.summary, summary)) }
        }
        _ => Step::Start,
    }
}

/// Returns each server whose restorable times have changed, with the time up to which the index has all its pieces.
fn changes(old: &Summary, new: &Summary) -> Vec<(String, DateTime<Utc>)> {
    let mut changes = Vec::new();
    for (server, ranges) in &new.ranges {
        let old_ranges = old.ranges.get(server);
        if old_ranges != Some(ranges) {
            let old_end = old_ranges.and_then(|ranges| ranges.last()?.to.0);
            changes.push((server.clone(), old_end.map_or(DateTime::UNIX_EPOCH, |end| end - OVERLAP)));
        }
    }
    changes
}
