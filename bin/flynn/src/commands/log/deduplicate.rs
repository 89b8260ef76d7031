//! Tracks printed log lines, so that a reconnect neither repeats nor skips any.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use chrono::{DateTime, Utc};

/// Larger than the cluster's log buffer, so older lines are never replayed.
const REMEMBERED: usize = 20_000;

/// Hashes of the printed lines. Pure.
#[derive(Debug, Default)]
pub(super) struct Deduplicator {
    lines: VecDeque<u64>,
    /// Printed lines that the replay may still repeat, with their counts.
    expected: HashMap<u64, usize>,
    /// A replay skips lines up to this time.
    begin: Option<DateTime<Utc>>,
    /// Time of the newest line.
    last: Option<DateTime<Utc>>,
    comes_again: bool,
    /// No line has arrived since the replay started.
    begins: bool,
}

impl Deduplicator {
    /// Marks lines up to this time as older than the command.
    pub(super) fn begin_after(&mut self, time: Option<DateTime<Utc>>) {
        (self.begin, self.last) = (time, time);
    }

    /// Prepares for the cluster to send its whole buffer again.
    pub(super) fn again(&mut self) {
        (self.comes_again, self.begins) = (true, true);
        self.expected.clear();
        for line in &self.lines {
            *self.expected.entry(*line).or_default() += 1;
        }
    }

    /// Whether the replay starts after the newest line so far, which means that lines were dropped. Call it before
    /// [`is_new`](Self::is_new).
    pub(super) fn is_behind_gap(&mut self, time: Option<DateTime<Utc>>) -> bool {
        std::mem::take(&mut self.begins) && self.last.is_some() && time > self.last
    }

    /// Whether a line, identified by its time and `parts`, has to be printed. Records it as printed.
    pub(super) fn is_new(&mut self, time: Option<DateTime<Utc>>, parts: &[&str]) -> bool {
        let mut hasher = DefaultHasher::new();
        (time, parts).hash(&mut hasher);
        let line = hasher.finish();
        if self.comes_again {
            if let Some(times) = self.expected.get_mut(&line).filter(|times| **times > 0) {
                *times -= 1;
                return false;
            }
            if self.begin.is_some() && time <= self.begin {
                return false;
            }
        }
        self.last = self.last.max(time);
        self.lines.push_back(line);
        if self.lines.len() > REMEMBERED {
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
    fn a_log_that_is_told_again_repeats_and_loses_nothing() {
        let mut seen = Deduplicator::default();
        seen.begin_after(at(2));
        let shown = |seen: &mut Deduplicator, lines: &[(i64, &str)]| -> String {
            lines.iter().filter(|(time, text)| seen.is_new(at(*time), &[text])).map(|(_, text)| *text).collect()
        };
        // The last old line, then two identical lines with the same time.
        assert_eq!(shown(&mut seen, &[(2, "b"), (3, "c"), (3, "c")]), "bcc");
        seen.again();
        let all = [(1, "a"), (2, "b"), (3, "c"), (3, "c"), (3, "l"), (3, "c"), (4, "d")];
        assert_eq!(shown(&mut seen, &all), "lcd");
        seen.again();
        assert_eq!(shown(&mut seen, &all), "");
        seen.again();
        assert_eq!(shown(&mut seen, &[(4, "d"), (5, "e")]), "e");
    }

    #[test]
    fn lines_that_are_not_kept_any_more_are_noticed() {
        for (first_line, is_behind_gap) in [(1, false), (5, false), (6, true)] {
            let mut seen = Deduplicator::default();
            seen.begin_after(at(2));
            assert!(!seen.is_behind_gap(at(5)) && seen.is_new(at(5), &["a"]));
            seen.again();
            assert_eq!(seen.is_behind_gap(at(first_line)), is_behind_gap, "{first_line}");
            assert!(!seen.is_behind_gap(at(7)), "only the first line tells");
        }
        let mut seen = Deduplicator::default();
        seen.again();
        assert!(!seen.is_behind_gap(at(1)), "there was nothing before");
    }

    #[test]
    fn what_came_while_nothing_had_been_shown_is_shown() {
        let mut seen = Deduplicator::default();
        seen.begin_after(at(2));
        seen.again();
        assert!(!seen.is_new(at(1), &["a"]) && !seen.is_new(at(2), &["b"]) && seen.is_new(at(3), &["c"]));
    }
}
