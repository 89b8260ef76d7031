//! Detects floods of HTTP/2 frames that are cheap to send and expensive to handle. Pure.
//!
//! The h2 crate under hyper limits header blocks and queues, but handles all other frames without limit. A client earns
//! credit for frames without content over time and through real traffic, so a legitimate client is never stopped.

use std::time::Duration;

/// Length of the client connection preface (RFC 9113 section 3.4).
const PREFACE_LEN: usize = 24;
/// Length of a frame header.
pub(super) const FRAME_HEADER_LEN: usize = 9;

/// Kinds of frames (RFC 9113 section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Inspects the frames that a client sends.
#[derive(Debug)]
pub(crate) struct FloodDetector {
    /// Remaining bytes of the preface or of the current payload.
    left: usize,
    /// Between the frames of a header block, where h2 allows nothing else.
    in_block: bool,
    /// Pings, settings, priorities, empty data and unknown frames.
    control: TokenBucket,
    windows: TokenBucket,
    resets: TokenBucket,
}

/// A token bucket for frames without content.
#[derive(Debug)]
struct TokenBucket {
    /// In thousandths of a frame.
    left: u64,
    max: u64,
    per_ms: u64,
}

impl TokenBucket {
    const fn new(burst: u64, per_second: u64) -> Self {
        Self { left: burst * 1000, max: burst * 1000, per_ms: per_second }
    }

    fn add(&mut self, thousandths: u64) {
        self.left = self.left.saturating_add(thousandths).min(self.max);
    }

    fn spend(&mut self) -> bool {
        let enough = self.left >= 1000;
        self.left = self.left.saturating_sub(1000);
        enough
    }
}

/// The result of [`FloodDetector::feed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FloodScan {
    /// Number of bytes that may be forwarded. Any further bytes are an incomplete frame header or a flood.
    pub(crate) cleared: usize,
    pub(crate) is_flood: bool,
}

impl Default for FloodDetector {
    fn default() -> Self {
        Self {
            left: PREFACE_LEN,
            in_block: false,
            control: TokenBucket::new(1000, 50),
            windows: TokenBucket::new(10_000, 500),
            resets: TokenBucket::new(500, 20),
        }
    }
}

impl FloodDetector {
    /// Adds credit for the elapsed time and for the bytes sent to the client.
    pub(crate) fn earn(&mut self, passed: Duration, sent: u64) {
        let ms = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
        for credit in [&mut self.control, &mut self.windows, &mut self.resets] {
            credit.add(ms.saturating_mul(credit.per_ms));
        }
        // One control frame per KiB, and one WINDOW_UPDATE per 16 bytes: clients acknowledge even tiny frames.
        self.control.add(sent);
        self.windows.add(sent.saturating_mul(62));
    }

    /// Inspects the bytes that follow those cleared so far.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> FloodScan {
        let mut cleared = 0;
        loop {
            let part = self.left.min(bytes.len() - cleared);
            self.left -= part;
            cleared += part;
            let Some(head) = bytes[cleared..].first_chunk::<FRAME_HEADER_LEN>() else {
                return FloodScan { cleared, is_flood: false };
            };
            if self.is_flood(head) {
                return FloodScan { cleared, is_flood: true };
            }
            self.left = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
            cleared += FRAME_HEADER_LEN;
        }
    }

    fn is_flood(&mut self, head: &[u8; FRAME_HEADER_LEN]) -> bool {
        let (is_empty, kind, flags) = (head[..3] == [0; 3], head[3], head[4]);
        let was_in_block =
            std::mem::replace(&mut self.in_block, matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS == 0);
        let has_credit = match kind {
            // h2 itself detects errors and CONTINUATION floods within a header block.
            _ if was_in_block => true,
            CONTINUATION => true,
            HEADERS => {
                // A client may cancel half of its requests, however many it sends.
                self.resets.add(500);
                true
            }
            DATA if !is_empty || flags & END_STREAM != 0 => {
                self.control.add(500);
                true
            }
            RST_STREAM => self.resets.spend(),
            WINDOW_UPDATE => self.windows.spend(),
            _ => self.control.spend(),
        };
        !has_credit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: usize) -> Vec<u8> {
        let length = u32::try_from(payload).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], &vec![0; payload]].concat()
    }

    fn after_preface() -> FloodDetector {
        let mut frames = FloodDetector::default();
        assert_eq!(frames.feed(&[7; PREFACE_LEN]), FloodScan { cleared: PREFACE_LEN, is_flood: false });
        frames
    }

    /// Returns how many repetitions of these frames count as a flood.
    fn until_flood(each: &[Vec<u8>], delay: Duration) -> Option<usize> {
        let mut frames = after_preface();
        for count in 0..100_000 {
            frames.earn(delay, 0);
            for frame in each {
                if frames.feed(frame).is_flood {
                    return Some(count);
                }
            }
        }
        None
    }

    #[test]
    fn floods_of_cheap_frames_are_detected() {
        let none = Duration::ZERO;
        for (name, frame, count) in [
            ("ping", frame(6, 0, 8), 1000),
            ("settings", frame(4, 0, 6), 1000),
            ("priority", frame(2, 0, 5), 1000),
            ("empty data", frame(0, 0, 0), 1000),
            ("unknown", frame(99, 0, 0), 1000),
            ("window", frame(8, 0, 4), 10_000),
            ("reset", frame(3, 0, 4), 500),
        ] {
            assert_eq!(until_flood(&[frame], none), Some(count), "{name}");
        }
        let rapid_reset = [frame(HEADERS, END_HEADERS, 10), frame(RST_STREAM, 0, 4)];
        assert_eq!(until_flood(&rapid_reset, none), Some(999));
    }

    #[test]
    fn clients_that_work_are_never_stopped() {
        let none = Duration::ZERO;
        let request = frame(HEADERS, END_HEADERS | END_STREAM, 10);
        assert_eq!(until_flood(&[request.clone(), request.clone(), frame(RST_STREAM, 0, 4)], none), None);
        assert_eq!(until_flood(&[frame(DATA, 0, 5), frame(DATA, 0, 5), frame(6, 0, 8)], none), None);
        assert_eq!(until_flood(&[frame(6, 0, 8)], Duration::from_millis(20)), None);
        assert_eq!(until_flood(&[request, frame(DATA, END_STREAM, 0)], none), None);
        let mut frames = after_preface();
        for _ in 0..100_000 {
            // Two windows for each small piece of a response.
            frames.earn(Duration::ZERO, 40);
            assert!(!frames.feed(&[frame(8, 0, 4), frame(8, 0, 4)].concat()).is_flood);
        }
    }

    proptest::proptest! {
        #[test]
        fn read_boundaries_make_no_difference(
            kinds in proptest::collection::vec((0..12_u8, 0..8_u8, 0..40_usize), 0..60),
            size in 1..50_usize,
        ) {
            let bytes: Vec<u8> = kinds.iter().flat_map(|(kind, flags, payload)| frame(*kind, *flags, *payload)).collect();
            let mut pieces = after_preface();
            let mut buffer = Vec::new();
            for piece in bytes.chunks(size) {
                buffer.extend_from_slice(piece);
                let scan = pieces.feed(&buffer);
                proptest::prop_assert!(!scan.is_flood);
                buffer.drain(..scan.cleared);
                proptest::prop_assert!(buffer.len() < FRAME_HEADER_LEN);
            }
            proptest::prop_assert!(buffer.is_empty());
        }
    }
}
