//! Digests of blobs, as they are recorded.

use aws_lc_rs::digest::{Algorithm, SHA256, SHA512};
use base64::Engine as _;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashAlgorithm {
    /// The Go implementation uses it for every blob, so we do in the backends that it supports.
    Sha512,
    /// For directories and volumes, which the Go implementation lacks. CPUs accelerate it; SHA-512 takes three times as
    /// long.
    Sha256,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    pub(crate) hash: HashAlgorithm,
    pub(crate) bytes: Vec<u8>,
}

impl HashAlgorithm {
    pub(crate) fn algorithm(self) -> &'static Algorithm {
        match self {
            Self::Sha512 => &SHA512,
            Self::Sha256 => &SHA256,
        }
    }
}

impl Digest {
    /// Returns the digest's bytes if it uses this algorithm.
    pub(crate) fn of(digest: Option<&Self>, hash: HashAlgorithm) -> Option<&[u8]> {
        digest.filter(|digest| digest.hash == hash).map(|digest| &*digest.bytes)
    }

    /// Formats the digest as a strong entity tag (RFC 9110 section 8.8.3).
    pub(crate) fn tag(&self) -> String {
        format!("\"{}\"", base64::prelude::BASE64_STANDARD.encode(&self.bytes))
    }
}
