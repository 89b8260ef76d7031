//! The fuzzer's entry points to private parsers.

use std::path::Path;

use crate::backend::read;
use crate::guard::{FloodDetector, Scanner};
use crate::source::file;
use crate::validated_route::route_binding;

/// Checks that the same HTTP/1 heads are accepted and refused however the bytes are split. Uses whole lines only,
/// because an unfinished line may be refused early or at its end.
///
/// # Panics
/// Panics if the results differ.
pub fn request_heads(bytes: &[u8], size: usize) {
    let lines = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let bytes = &bytes[..lines];
    let whole = scan_heads(bytes.len().max(1), bytes);
    assert_eq!(scan_heads(size.max(1), bytes), whole);
}

/// Returns the number of accepted bytes, and whether the next head was refused.
fn scan_heads(size: usize, bytes: &[u8]) -> (usize, bool) {
    let mut scanner = Scanner::default();
    let mut buffer = Vec::new();
    let mut passed = 0;
    for piece in bytes.chunks(size) {
        buffer.extend_from_slice(piece);
        let scanned = scanner.feed(&buffer);
        assert!(scanned.cleared <= buffer.len());
        passed += scanned.cleared;
        buffer.drain(..scanned.cleared);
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
    assert_eq!(scan_frames(size.max(1), bytes), scan_frames(bytes.len().max(1), bytes));
}

fn scan_frames(size: usize, bytes: &[u8]) -> (usize, bool) {
    let mut frames = FloodDetector::default();
    let mut buffer = Vec::new();
    let mut passed = 0;
    for piece in bytes.chunks(size) {
        buffer.extend_from_slice(piece);
        let scan = frames.feed(&buffer);
        passed += scan.cleared;
        buffer.drain(..scan.cleared);
        if scan.is_flood {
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
            let _ = route_binding(route);
        }
    }
}
