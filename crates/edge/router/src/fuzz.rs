//! The fuzzer's entry points to private parsers.

use std::path::Path;

use crate::backend::read;
use crate::guard::{Frames, Scanner};
use crate::route::place;
use crate::source::file;

/// Checks that the same HTTP/1 heads are accepted and refused however the bytes are split. Uses whole lines only,
/// because an unfinished line may be refused early or at its end.
///
/// # Panics
/// Panics if the results differ.
pub fn request_heads(bytes: &[u8], size: usize) {
    let lines = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let bytes = &bytes[..lines];
    let whole = scanned(bytes.len().max(1), bytes);
    assert_eq!(scanned(size.max(1), bytes), whole);
}

/// Returns the number of accepted bytes, and whether the next head was refused.
fn scanned(size: usize, bytes: &[u8]) -> (usize, bool) {
    let (mut scanner, mut held, mut passed) = (Scanner::default(), Vec::new(), 0);
    for piece in bytes.chunks(size) {
        held.extend_from_slice(piece);
        let scanned = scanner.feed(&held);
        assert!(scanned.cleared <= held.len());
        passed += scanned.cleared;
        held.drain(..scanned.cleared);
        if scanned.refused.is_some() {
            return (passed, true);
        }
    }
    (passed, false)
}

/// Checks that the same HTTP/2 frames are accepted however the bytes are split.
///
/// # Panics
/// Panics if the results differ.
pub fn http2_frames(bytes: &[u8], size: usize) {
    assert_eq!(watched(size.max(1), bytes), watched(bytes.len().max(1), bytes));
}

fn watched(size: usize, bytes: &[u8]) -> (usize, bool) {
    let (mut frames, mut held, mut passed) = (Frames::default(), Vec::new(), 0);
    for piece in bytes.chunks(size) {
        held.extend_from_slice(piece);
        let watched = frames.feed(&held);
        passed += watched.cleared;
        held.drain(..watched.cleared);
        if watched.is_flood {
            return (passed, true);
        }
    }
    (passed, false)
}

/// Checks that an HTTP/1 response parses the same however the bytes are split. Uses whole lines only, as above.
///
/// # Panics
/// Panics if the results differ.
pub fn responses(bytes: &[u8], size: usize) {
    let lines = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let bytes = &bytes[..lines];
    assert_eq!(read(bytes, size), read(bytes, bytes.len()));
}

/// Parses a route file and validates its routes.
pub fn route_file(bytes: &[u8]) {
    if let Ok(crate::source::Change::Everything { routes, .. }) =
        file::Reader::default().parse(Path::new("routes.json"), bytes)
    {
        for route in &routes {
            let _ = place(route);
        }
    }
}
