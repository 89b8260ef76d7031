//! Tracks printed log lines, so that a reconnect neither repeats nor skips any.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use chrono::{DateTime, Utc};

/// Larger than the cluster's log buffer, so older lines are never replayed.
const MAX_TRACKED_LINES: usize = 20_000;

/// Hashes of the printed lines. Pure.
#[derive(Debug, Default)]
pub(super) struct Deduplicator {
    lines: VecDeque<u64>,
    /// Printed lines that the replay may still repeat, with their counts.
    expected: HashMap<u64, usize>,
    /// A replay skips lines up to this time.
    start: Option<DateTime<Utc>>,
    /// Time of the newest line.
    last: Option<DateTime<Utc>>,
    is_replaying: bool,
    /// No line has arrived since the replay started.
    awaits_first_line: bool,
}

impl Deduplicator {
    /// Marks lines up to this time as older than the command.
    pub(super) fn start_after(&mut self, time: Option<DateTime<Utc>>) {
        self.start = time;
        self.last = time;
    }

    /// Prepares for the cluster to send its whole buffer again.
    pub(super) fn start_replay(&mut self) {
        self.is_replaying = true;
        self.awaits_first_line = true;
        self.expected.clear();
        for line in &self.lines {
            *self.expected.entry(*line).or_default() += 1;
        }
    }

    /// Whether the replay starts after the newest line so far, which means that lines were dropped. Call it before
    /// [`is_new`](Self::is_new).
    pub(super) fn is_after_gap(&mut self, time: Option<DateTime<Utc>>) -> bool {
        std::mem::take(&mut self.awaits_first_line) && self.last.is_some() && time > self.last
    }

    /// Whether a line, identified by its time and `parts`, has to be printed. Records it as printed.
    pub(super) fn is_new(&mut self, time: Option<DateTime<Utc>>, parts: &[&str]) -> bool {
        let mut hasher = DefaultHasher::new();
        (time, parts).hash(&mut hasher);
        let line = hasher.finish();
        if self.is_replaying {
            if let Some(times) = self.expected.get_mut(&line).filter(|times| **times > 0) {
                *times -= 1;
                return false;
            }
            if self.start.is_some() && time <= self.start {
                return false;
            }
        }
        self.last = self.last.max(time);
        self.lines.push_back(line);
        if self.lines.len() > MAX_TRACKED_LINES {
            self.lines.pop_front();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp(seconds, 0)
    }

    #[test]
    fn a_replay_neither_repeats_nor_skips_lines() {
        let mut deduplicator = Deduplicator::default();
        deduplicator.start_after(at(2));
        let shown = |deduplicator: &mut Deduplicator, lines: &[(i64, &str)]| -> String {
            lines.iter().filter(|(time, text)| deduplicator.is_new(at(*time), &[text])).map(|(_, text)| *text).collect()
        };
        // The last old line, then two identical lines with the same time.
        assert_eq!(shown(&mut deduplicator, &[(2, "b"), (3, "c"), (3, "c")]), "bcc");
        deduplicator.start_replay();
        let all = [(1, "a"), (2, "b"), (3, "c"), (3, "c"), (3, "l"), (3, "c"), (4, "d")];
        assert_eq!(shown(&mut deduplicator, &all), "lcd");
        deduplicator.start_replay();
        assert_eq!(shown(&mut deduplicator, &all), "");
        deduplicator.start_replay();
        assert_eq!(shown(&mut deduplicator, &[(4, "d"), (5, "e")]), "e");
    }

    #[test]
    fn dropped_lines_are_detected() {
        for (first_line, is_after_gap) in [(1, false), (5, false), (6, true)] {
            let mut deduplicator = Deduplicator::default();
            deduplicator.start_after(at(2));
            assert!(!deduplicator.is_after_gap(at(5)) && deduplicator.is_new(at(5), &["a"]));
            deduplicator.start_replay();
            assert_eq!(deduplicator.is_after_gap(at(first_line)), is_after_gap, "{first_line}");
            assert!(!deduplicator.is_after_gap(at(7)), "only the first line can reveal a gap");
        }
        let mut deduplicator = Deduplicator::default();
        deduplicator.start_replay();
        assert!(!deduplicator.is_after_gap(at(1)), "there was nothing before");
    }

    #[test]
    fn a_replay_before_any_output_prints_only_new_lines() {
        let mut deduplicator = Deduplicator::default();
        deduplicator.start_after(at(2));
        deduplicator.start_replay();
        assert!(
            !deduplicator.is_new(at(1), &["a"])
                && !deduplicator.is_new(at(2), &["b"])
                && deduplicator.is_new(at(3), &["c"])
        );
    }
}
