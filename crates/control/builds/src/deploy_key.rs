//! The SSH key with which an app's repository is read.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flynn_store::Result;
use flynn_store::repository::DeployKey;
use flynn_types::error::ApiError;

/// OpenSSH reads such a key from a plain PKCS #8 file, and all four providers accept it.
const ALGORITHM: &str = "ecdsa-sha2-nistp256";

pub fn generate(comment: &str) -> Result<DeployKey> {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    let pair = pair.map_err(|err| ApiError::internal(format!("cannot make a deploy key: {err}")))?;

    // RFC 5656, section 3.1: three strings, each after its length.
    let mut blob = Vec::new();
    for field in [ALGORITHM.as_bytes(), b"nistp256", pair.public_key_raw()] {
        blob.extend((field.len() as u32).to_be_bytes());
        blob.extend(field);
    }
    Ok(DeployKey {
        public: format!("{ALGORITHM} {} {comment}", BASE64_STANDARD.encode(blob)),
        private: pair.serialize_pem().into(),
    })
}
