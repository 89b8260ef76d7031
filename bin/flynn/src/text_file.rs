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

/// Reads certificates or a key.
pub(crate) fn read_pem(path: &str) -> io::Result<String> {
    read_pem_from(std::fs::File::open(path)?)
}

/// Binary input is most likely in the format DER or PKCS #12, which saving it as UTF-8 would only damage.
pub(crate) fn read_pem_from(input: impl Read) -> io::Result<String> {
    read_from(input).map_err(|err| match err.downcast::<flynn_text::NotText>() {
        Ok(_) => io::Error::other("it is not in the PEM format: convert it with `openssl x509`, `pkey` or `pkcs12`"),
        Err(other) => other,
    })
}
