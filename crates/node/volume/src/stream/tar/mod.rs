//! Volumes as tar files in the format of POSIX.1-2001, with the records of GNU tar for holes and extended attributes.
//!
//! Hosts write such files for stored backups, so that people can read a volume's copy without Flynn. A restore turns the file
//! into a stream again, which the hosts of every release accept. Sockets are left out, because the format has none.

mod read;
mod write;

pub use read::to_stream;
pub(super) use write::TarWriter;

const BLOCK_BYTES: usize = 512;
const XATTR_PREFIX: &[u8] = b"SCHILY.xattr.";
const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// Returns the number of zeros that fill the last block of so many bytes.
fn padding(bytes: u64) -> u64 {
    bytes.next_multiple_of(BLOCK_BYTES as u64) - bytes
}

/// A time before 1970 is a negative decimal fraction, while the nanoseconds of a file always count forwards.
fn format_time(secs: i64, nanos: u32) -> String {
    let total = i128::from(secs) * NANOS_PER_SECOND + i128::from(nanos);
    let sign = if total < 0 { "-" } else { "" };
    format!("{sign}{}.{:09}", total.abs() / NANOS_PER_SECOND, total.abs() % NANOS_PER_SECOND)
}

fn parse_time(text: &str) -> Option<(i64, u32)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let total: i128 = format!("{whole}{fraction:0<9.9}").parse().ok()?;
    Some((total.div_euclid(NANOS_PER_SECOND).try_into().ok()?, total.rem_euclid(NANOS_PER_SECOND).try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_their_nanoseconds_on_both_sides_of_1970() {
        for (secs, nanos, text) in [(7, 5, "7.000000005"), (-1, 750_000_000, "-0.250000000"), (-2, 0, "-2.000000000")] {
            assert_eq!(format_time(secs, nanos), text);
            assert_eq!(parse_time(text), Some((secs, nanos)));
        }
        assert_eq!(parse_time("7.5"), Some((7, 500_000_000)));
        assert_eq!(parse_time("7"), Some((7, 0)));
        assert_eq!(parse_time("soon"), None);
    }
}
