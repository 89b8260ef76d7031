//! Reads the small text files that users name, in whatever encoding their editor saved them.

use std::io::{self, Read};
use std::path::Path;

/// Certificates, releases and environments are far smaller.
const MAX_BYTES: u64 = 16 << 20;

pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_from(std::fs::File::open(path)?)
}

pub(crate) fn read_from(input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if input.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        return Err(io::Error::other(format!("larger than the limit of {} MiB", MAX_BYTES >> 20)));
    }
    flynn_text::decode(&bytes).map_err(io::Error::other)
}
