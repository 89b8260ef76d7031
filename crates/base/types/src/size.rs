//! Formats numbers of bytes for people. Scripts read the output of commands, so each place keeps its released format.

const KIB: f64 = 1024.0;
const MIB: f64 = KIB * KIB;
/// From here on, megabytes would need five digits in a table's column.
const MAX_TABLE_MEGABYTES: f64 = 10_000.0;

/// For transfers, in decimal units as networks count: `12.3 MB`.
pub fn decimal(bytes: f64) -> String {
    let (value, unit) = scale(bytes / 1000.0, 1000.0, &["kB", "MB", "GB"]);
    format!("{value:.1} {unit}")
}

/// For files, with four significant digits: `12.34 MiB`.
pub fn binary(bytes: u64) -> String {
    let (value, unit) = scale(bytes as f64, KIB, &["B", "KiB", "MiB", "GiB"]);
    let decimals = if unit == "B" { 0 } else { decimals_for_four_digits(value) };
    format!("{value:.decimals$} {unit}")
}

/// For tables of usage, rounded up so that nothing in use shows as 0: `13MB`, or `19.5GB`.
pub fn megabytes(bytes: f64) -> String {
    let megabytes = (bytes / MIB).ceil();
    if megabytes < MAX_TABLE_MEGABYTES { format!("{megabytes}MB") } else { format!("{:.1}GB", megabytes / KIB) }
}

/// For limits, as `flynn limit set` takes them, with up to four significant digits: `1.5GB`.
pub(crate) fn limit(bytes: i64) -> String {
    let (value, unit) = scale(bytes as f64, KIB, &["B", "kB", "MB", "GB", "TB", "PB"]);
    let decimals = decimals_for_four_digits(value);

    let text = format!("{value:.decimals$}");
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{unit}")
}

/// Converts a value in the first of the `units` to the largest one of which it has at least one.
fn scale(mut value: f64, base: f64, units: &[&'static str]) -> (f64, &'static str) {
    let mut index = 0;
    while value.abs() >= base && index + 1 < units.len() {
        value /= base;
        index += 1;
    }
    (value, units[index])
}

fn decimals_for_four_digits(value: f64) -> usize {
    match value.abs() {
        1000.0.. => 0,
        100.0.. => 1,
        10.0.. => 2,
        _ => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_has_its_units_and_digits() {
        for (bytes, expected) in [
            (0_u32, ["0.0 kB", "0 B", "0MB", "0B"]),
            (1023, ["1.0 kB", "1023 B", "1MB", "1023B"]),
            (4096, ["4.1 kB", "4.000 KiB", "1MB", "4kB"]),
            (12_939_428, ["12.9 MB", "12.34 MiB", "13MB", "12.34MB"]),
            (1 << 30, ["1.1 GB", "1.000 GiB", "1024MB", "1GB"]),
        ] {
            let texts = [decimal(bytes.into()), binary(bytes.into()), megabytes(bytes.into()), limit(bytes.into())];
            assert_eq!(texts, expected);
        }
        assert_eq!(megabytes(20_000.0 * MIB), "19.5GB");
    }
}
