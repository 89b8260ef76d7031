//! `Range` (RFC 9110 section 14), as Go's file server reads it.

use std::ops::Range;

/// A request with more ranges gets the whole file.
const MAX_RANGES: usize = 64;

/// The parts of a file to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestedRanges {
    All,
    /// One or more ranges that lie within the blob.
    Parts(Vec<Range<u64>>),
    /// The header is malformed, or all ranges lie beyond the end.
    Unsatisfiable,
}

/// Reads the header's value, for a blob of `size` bytes.
pub(crate) fn parse_ranges(value: &str, size: u64) -> RequestedRanges {
    let Some(list) = value.strip_prefix("bytes=") else { return RequestedRanges::Unsatisfiable };
    let mut parts = Vec::new();
    let mut beyond = false;
    for text in list.split(',').map(str::trim).filter(|text| !text.is_empty()) {
        match range(text, size) {
            Some(range) if range.is_empty() => beyond = true,
            Some(range) => parts.push(range),
            None => return RequestedRanges::Unsatisfiable,
        }
    }
    let sum: u64 = parts.iter().map(|part| part.end - part.start).sum();
    match parts.len() {
        0 if beyond && size > 0 => RequestedRanges::Unsatisfiable,
        // Send the whole file if there are no ranges, too many, or they add up to more than its size.
        0 => RequestedRanges::All,
        count if count > MAX_RANGES || sum > size => RequestedRanges::All,
        _ => RequestedRanges::Parts(parts),
    }
}

/// Returns `None` for a malformed range, and an empty range for one beyond the end.
fn range(text: &str, size: u64) -> Option<Range<u64>> {
    let (first, last) = text.split_once('-')?;
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
        // A number that overflows lies beyond the end of any file.
        digits.then(|| text.parse().unwrap_or(u64::MAX))
    };
    let (first, last) = (first.trim(), last.trim());
    if first.is_empty() {
        let length = number(last)?.min(size);
        return Some(size - length..size);
    }
    let first = number(first)?;
    let end = if last.is_empty() { size } else { number(last).filter(|last| *last >= first)?.saturating_add(1) };
    if first >= size { Some(size..size) } else { Some(first..end.min(size)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_gos_file_server_reads_them() {
        let one = |range: Range<u64>| RequestedRanges::Parts(vec![range]);
        for (value, size, expected) in [
            ("bytes=0-99", 1000, one(0..100)),
            ("bytes=900-", 1000, one(900..1000)),
            ("bytes=900-5000", 1000, one(900..1000)),
            ("bytes=-100", 1000, one(900..1000)),
            ("bytes=-5000", 1000, one(0..1000)),
            ("bytes=0-0, -1", 1000, RequestedRanges::Parts(vec![0..1, 999..1000])),
            ("bytes=0-0,5000-", 1000, one(0..1)),
            ("bytes=1000-", 1000, RequestedRanges::Unsatisfiable),
            ("bytes=99999999999999999999-", 1000, RequestedRanges::Unsatisfiable),
            ("bytes=5-99999999999999999999", 1000, one(5..1000)),
            ("bytes=5-4", 1000, RequestedRanges::Unsatisfiable),
            ("bytes=a-b", 1000, RequestedRanges::Unsatisfiable),
            ("bytes=5", 1000, RequestedRanges::Unsatisfiable),
            ("bytes=+5-6", 1000, RequestedRanges::Unsatisfiable),
            ("lines=0-1", 1000, RequestedRanges::Unsatisfiable),
            ("bytes=0-999,0-999", 1000, RequestedRanges::All),
            ("bytes=", 1000, RequestedRanges::All),
            ("bytes=0-", 0, RequestedRanges::All),
            ("bytes=-5", 0, RequestedRanges::All),
            ("bytes=-0", 10, RequestedRanges::Unsatisfiable),
        ] {
            assert_eq!(parse_ranges(value, size), expected, "{value} of {size}");
        }
        let many = format!("bytes={}", vec!["0-0"; 65].join(","));
        assert_eq!(parse_ranges(&many, 1000), RequestedRanges::All);
    }
}
