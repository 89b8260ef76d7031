//! Verifies a layer against its mountspec.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{Algorithm, Context, SHA256, SHA512, SHA512_256};
use flynn_types::host::Mountspec;

use crate::error::VerifyError;

/// First bytes of every squashfs (`SQUASHFS_MAGIC`, little endian).
const SQUASHFS_MAGIC: &[u8] = b"hsqs";
/// Names of digests in mountspecs.
const ALGORITHMS: [(&str, &Algorithm); 3] = [("sha256", &SHA256), ("sha512", &SHA512), ("sha512_256", &SHA512_256)];

/// Computes the digests that a mountspec lists. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Verifier {
    size_bytes: u64,
    seen_bytes: u64,
    magic: Vec<u8>,
    expected: BTreeMap<String, String>,
    digests: Vec<(&'static str, Context)>,
}

impl Verifier {
    pub(crate) fn new(spec: &Mountspec) -> Result<Self, VerifyError> {
        let size_bytes = u64::try_from(spec.size).ok().filter(|s| *s > 0).ok_or(VerifyError::Size(spec.size))?;
        let algorithms = ALGORITHMS.iter().filter(|(name, _)| spec.hashes.contains_key(*name));
        let this = Self {
            size_bytes,
            seen_bytes: 0,
            magic: Vec::new(),
            expected: spec.hashes.clone(),
            digests: algorithms.map(|(name, algorithm)| (*name, Context::new(algorithm))).collect(),
        };
        if this.digests.is_empty() {
            return Err(VerifyError::NoHashes);
        }
        Ok(this)
    }

    pub(crate) fn missing_bytes(&self) -> u64 {
        self.size_bytes - self.seen_bytes
    }

    pub(crate) fn seen_bytes(&self) -> u64 {
        self.seen_bytes
    }

    /// Takes the next bytes, at most [`Self::missing_bytes`].
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        let more = SQUASHFS_MAGIC.len().saturating_sub(self.magic.len()).min(bytes.len());
        self.magic.extend_from_slice(&bytes[..more]);
        self.seen_bytes += bytes.len() as u64;
        self.digests.iter_mut().for_each(|(_, digest)| digest.update(bytes));
    }

    /// Checks size, digests and magic number, and returns the digests.
    pub(crate) fn finish(self) -> Result<BTreeMap<String, String>, VerifyError> {
        if self.missing_bytes() > 0 {
            return Err(VerifyError::TooShort);
        }
        let digests = self.digests.into_iter().map(|(name, digest)| (name.to_owned(), hex::encode(digest.finish())));
        let digests: BTreeMap<String, String> = digests.collect();
        check_same_digests(&digests, &self.expected)?;
        if self.magic != SQUASHFS_MAGIC {
            return Err(VerifyError::NoSquashfs);
        }
        Ok(digests)
    }
}

/// Fails if the digests of an algorithm that both maps contain differ.
pub(crate) fn check_same_digests(
    digests: &BTreeMap<String, String>,
    expected: &BTreeMap<String, String>,
) -> Result<(), VerifyError> {
    for (algorithm, actual) in digests {
        if let Some(expected) = expected.get(algorithm)
            && expected != actual
        {
            let algorithm = algorithm.clone();
            let expected = expected.clone();
            let actual = actual.clone();
            return Err(VerifyError::Hash { algorithm, expected, actual });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256, Sha512_256};

    use super::*;

    fn spec(size: i64, hashes: &[(&str, &str)]) -> Mountspec {
        let hashes = hashes.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        Mountspec { size, hashes, ..Mountspec::default() }
    }

    #[test]
    fn errors_have_the_texts_that_clients_expect() {
        let wrong = "0".repeat(64);
        let right = hex::encode(Sha256::digest(b"hsqs!"));
        let not_squashfs = hex::encode(Sha256::digest(b"12345"));
        for (name, spec, bytes, expected) in [
            ("size 0", spec(0, &[("sha256", &right)]), "", "verify: invalid data size: 0".to_owned()),
            ("negative", spec(-1, &[("sha256", &right)]), "", "verify: invalid data size: -1".to_owned()),
            ("no hash", spec(5, &[]), "", "verify: no hashes provided".to_owned()),
            ("unknown hash", spec(5, &[("md5", "x")]), "", "verify: no hashes provided".to_owned()),
            ("short", spec(6, &[("sha256", &right)]), "hsqs!", "verify: data too short".to_owned()),
            (
                "wrong",
                spec(5, &[("sha256", &wrong)]),
                "hsqs!",
                format!("verify: expected sha256 hash {wrong:?} but got {right:?}"),
            ),
            (
                "one of two wrong",
                spec(5, &[("sha256", &right), ("sha512_256", "x")]),
                "hsqs!",
                format!(
                    "verify: expected sha512_256 hash \"x\" but got {:?}",
                    hex::encode(Sha512_256::digest(b"hsqs!"))
                ),
            ),
            (
                "no squashfs",
                spec(5, &[("sha256", &not_squashfs)]),
                "12345",
                "verify: the data is no squashfs file system".to_owned(),
            ),
        ] {
            let result = Verifier::new(&spec).and_then(|mut verifier| {
                verifier.update(bytes.as_bytes());
                verifier.finish()
            });
            assert_eq!(result.unwrap_err().to_string(), expected, "{name}");
        }
        let mut verifier = Verifier::new(&spec(5, &[("sha256", &right), ("md5", "x")])).unwrap();
        for byte in b"hsqs!" {
            verifier.update(&[*byte]);
        }
        assert_eq!(verifier.finish().unwrap(), [("sha256".to_owned(), right)].into());
    }
}
