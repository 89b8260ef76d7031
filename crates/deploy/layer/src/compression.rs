//! Detects compression and decompresses streams.

use std::io::{self, BufReader, Read};

use bzip2::read::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use lzma_rust2::XzReader;

use crate::zstd::Frames;

/// Magic numbers from RFC 1952, RFC 8878, and the bzip2 and xz formats.
const GZIP: &[u8] = &[0x1f, 0x8b];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
const BZIP2: &[u8] = b"BZh";
const XZ: &[u8] = &[0xfd, b'7', b'z', b'X', b'Z', 0];
const BUFFER_SIZE: usize = 256 << 10;

/// Decompresses gzip, zstd, bzip2 or xz, and passes other input through.
///
/// # Errors
/// Fails if `input` is unreadable. Corrupt data fails later, when it is read.
pub fn decompressed<'a>(input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut input = BufReader::with_capacity(BUFFER_SIZE, input);
    let mut magic = Vec::new();
    (&mut input).take(XZ.len() as u64).read_to_end(&mut magic)?;
    let input = io::Cursor::new(magic.clone()).chain(input);
    Ok(if magic.starts_with(GZIP) {
        Box::new(MultiGzDecoder::new(input))
    } else if magic.starts_with(ZSTD) {
        Box::new(Frames::new(input))
    } else if magic.starts_with(BZIP2) {
        Box::new(MultiBzDecoder::new(input))
    } else if magic.starts_with(XZ) {
        Box::new(XzReader::new(input, true))
    } else {
        Box::new(input)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn all_compression_formats_are_read() {
        for program in ["gzip", "zstd", "bzip2", "xz", "cat"] {
            let mut child =
                Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it is installed");
            child.stdin.take().unwrap().write_all(b"a layer").unwrap();
            let compressed = child.wait_with_output().unwrap().stdout;
            let mut text = String::new();
            let twice = [&compressed[..], &compressed].concat();
            decompressed(&twice[..]).unwrap().read_to_string(&mut text).unwrap();
            assert_eq!(text, "a layera layer", "{program}");
        }
    }
}
