//! The timelines that a server's log has gone through. Each promotion of a standby begins a new one. Pure.

use std::ops::Range;

use crate::lsn::Lsn;

pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Timeline {
    number: u32,
    begin: u64,
}

pub(crate) struct Timelines {
    /// Identifies the servers that are copies of one another.
    system: String,
    /// Oldest first, and never empty.
    timelines: Vec<Timeline>,
}

impl Timelines {
    /// Reads the history file of the timeline `current`. Each of its lines has an earlier timeline, and where that has ended.
    pub(crate) fn parse(system: &str, current: u32, history: &str) -> Option<Self> {
        let (mut timelines, mut begin) = (Vec::new(), 0);
        for line in history.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
            let mut fields = line.split_whitespace();
            timelines.push(Timeline { number: fields.next()?.parse().ok()?, begin });
            begin = fields.next()?.parse::<Lsn>().ok()?.0;
        }

        timelines.push(Timeline { number: current, begin });
        Some(Self { system: system.to_owned(), timelines })
    }

    /// The beginning tells two standbys apart that were promoted to the same number.
    fn origin_of(&self, timeline: Timeline) -> String {
        format!("{}-{}-{}", self.system, timeline.number, timeline.begin)
    }

    /// Returns the name under which the archive knows the present timeline.
    pub(crate) fn origin(&self) -> String {
        self.origin_of(self.timelines[self.timelines.len() - 1])
    }

    /// Returns whether a log that ends at `position` of another origin is the beginning of this server's log.
    pub(crate) fn continues(&self, origin: &str, position: u64) -> bool {
        self.timelines.windows(2).any(|pair| self.origin_of(pair[0]) == origin && position <= pair[1].begin)
    }

    /// Returns the name of each file that holds the log between two positions, with the bytes to read from it.
    pub(crate) fn segments(&self, positions: Range<u64>) -> Vec<(String, Range<u64>)> {
        let mut segments = Vec::new();
        for segment in positions.start / SEGMENT_BYTES..positions.end.div_ceil(SEGMENT_BYTES) {
            let (start, end) = (segment * SEGMENT_BYTES, (segment + 1) * SEGMENT_BYTES);
            let timeline = self.timelines.iter().rfind(|it| it.begin < end).unwrap_or(&self.timelines[0]);

            // A new timeline's first file repeats the end of the former one, and a recovery reads only the new file.
            let first = if timeline.begin >= positions.start { 0 } else { positions.start.saturating_sub(start) };
            let name = format!("{:08X}{:08X}{:08X}", timeline.number, segment >> 8, segment & 0xff);
            segments.push((name, first..positions.end.min(end) - start));
        }
        segments
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// The third timeline was abandoned.
    const HISTORY: &str = "1\t0/3000100\tno recovery target specified\n\n2\t0/5000200\tno recovery target specified\n";

    #[test]
    fn an_archive_continues_after_two_failovers_unless_it_has_commits_that_were_lost() {
        let [first, second, fourth] = [(1, ""), (2, "1\t0/3000100\t"), (4, HISTORY)]
            .map(|(current, history)| Timelines::parse("7", current, history).unwrap());

        assert!(fourth.continues(&first.origin(), 0x300_0100) && fourth.continues(&second.origin(), 0x400_0000));
        assert!(!fourth.continues(&first.origin(), 0x300_0101));

        let rival = Timelines::parse("7", 2, "1\t0/3000080\t").unwrap();
        let stranger = Timelines::parse("8", 1, "").unwrap();
        assert!(!fourth.continues(&rival.origin(), 0x400_0000) && !fourth.continues(&stranger.origin(), 1));
    }

    #[test]
    fn the_first_file_of_a_timeline_is_archived_whole_but_only_once() {
        let timelines = Timelines::parse("7", 4, HISTORY).unwrap();
        let segment = |name: &str, bytes| (name.to_owned(), bytes);

        assert_eq!(
            timelines.segments(0x2ff_0000..0x300_0300),
            [
                segment("000000010000000000000002", 0xff_0000..SEGMENT_BYTES),
                segment("000000020000000000000003", 0..0x300)
            ]
        );
        assert_eq!(timelines.segments(0x500_0200..0x500_0300), [segment("000000040000000000000005", 0..0x300)]);
        assert_eq!(timelines.segments(0x500_0300..0x500_0400), [segment("000000040000000000000005", 0x300..0x400)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn the_files_cover_every_position_whatever_the_history(
            history in "([0-9]{1,2}\t0/[0-9A-F]{1,7}\t.{0,5}\n){0,4}",
            start in 0..1_u64 << 28,
            length in 1..1_u64 << 26,
        ) {
            let segments = Timelines::parse("7", 100, &history).unwrap().segments(start..start + length);
            prop_assert!(segments[0].1.start <= start % SEGMENT_BYTES);
            prop_assert!(segments.iter().map(|(_, bytes)| bytes.end - bytes.start).sum::<u64>() >= length);
        }
    }
}
