//! Encrypts the secrets in the controller's database, and finds them in its JSON documents.
//!
//! An encrypted value is text: `flynn:encrypted:KEY_ID:BASE64`. The cipher is AES-256-GCM-SIV with a fixed nonce, so equal
//! values have equal encryptions. Queries can still compare them, and so can a reader of the database.
//!
//! **Invariant:** decrypting undoes encrypting for every text, also for one that looks encrypted.
//! **Invariant:** a value that cannot be decrypted is an error, and never passed on as it is.

#![forbid(unsafe_code)]

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use serde_json::Value;

pub const PREFIX: &str = "flynn:encrypted:";
/// Stands for the id before text that only looks encrypted.
const NO_KEY: &str = "none";
/// Fields that hold a private key, wherever they are in a document.
const KEY_FIELDS: [&str; 10] = [
    "database_passwords",
    "key",
    "totp_key",
    "private_key",
    "tls_key",
    "account_key",
    "eab_hmac_key",
    "signing_key",
    "secret_target",
    "smtp_password",
];

/// Parsed from 64 hex digits.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    bytes: [u8; 32],
    id: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    #[error("a key of the database has 64 hex digits")]
    InvalidKey,
    #[error(
        "a secret in the database needs the key {0}, which comes from the hosts' cluster-secret.json or from a backup"
    )]
    UnknownKey(String),
    #[error("a secret in the database is damaged")]
    Damaged,
}

/// The key for writing, and further ones for reading.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    /// Without it, values are written as they are.
    pub current: Option<Key>,
    pub others: Vec<Key>,
}

impl Key {
    /// A name that does not reveal the key.
    pub fn id(&self) -> &str {
        &self.id
    }

    fn cipher(&self) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM_SIV, &self.bytes).expect("the key has the right length");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }
}

impl FromStr for Key {
    type Err = KeyringError;

    fn from_str(text: &str) -> Result<Self, KeyringError> {
        let bytes: [u8; 32] = hex::FromHex::from_hex(text).map_err(|_| KeyringError::InvalidKey)?;
        Ok(Self { bytes, id: hex::encode(&digest(&SHA256, &bytes).as_ref()[..4]) })
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Key").field(&self.id).finish()
    }
}

impl Keyring {
    /// Empty text stays empty, because queries treat it as a missing value.
    pub fn encrypt(&self, text: &str) -> String {
        let Some(key) = self.current.as_ref().filter(|_| !text.is_empty()) else {
            return if text.starts_with(PREFIX) { format!("{PREFIX}{NO_KEY}:{text}") } else { text.to_owned() };
        };
        let ((cipher, nonce), mut bytes) = (key.cipher(), text.as_bytes().to_vec());
        cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes).expect("the text is shorter than 64 GiB");
        format!("{PREFIX}{}:{}", key.id, BASE64_STANDARD_NO_PAD.encode(bytes))
    }

    /// Returns text that is not encrypted as it is.
    pub fn decrypt(&self, text: &str) -> Result<String, KeyringError> {
        let Some((id, encoded)) = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once(':')) else {
            return Ok(text.to_owned());
        };
        if id == NO_KEY {
            return Ok(encoded.to_owned());
        }
        let key = self.current.iter().chain(&self.others).find(|key| key.id == id);
        let (cipher, nonce) = key.ok_or_else(|| KeyringError::UnknownKey(id.to_owned()))?.cipher();
        let mut bytes = BASE64_STANDARD_NO_PAD.decode(encoded).map_err(|_| KeyringError::Damaged)?;
        let plain = cipher.open_in_place(nonce, Aad::empty(), &mut bytes).map_err(|_| KeyringError::Damaged)?;
        String::from_utf8(plain.to_vec()).map_err(|_| KeyringError::Damaged)
    }

    /// Encrypts the environments and private keys in a document. `name` is that of its field or column.
    pub fn encrypt_json(&self, name: &str, document: &mut Value) {
        secrets(name, document).into_iter().for_each(|secret| *secret = self.encrypt(secret));
    }

    /// Leaves all other text alone, so that nobody can have a stolen value decrypted by storing it as, say, a name.
    pub fn decrypt_json(&self, name: &str, document: &mut Value) -> Result<(), KeyringError> {
        secrets(name, document).into_iter().try_for_each(|secret| self.decrypt(secret).map(|plain| *secret = plain))
    }
}

fn secrets<'a>(name: &str, value: &'a mut Value) -> Vec<&'a mut String> {
    match value {
        Value::String(text) if KEY_FIELDS.contains(&name) => vec![text],
        Value::Object(fields) => {
            // A process type may be called `env` too.
            let is_environment = name == "env" && fields.values().all(Value::is_string);
            let fields = fields.iter_mut().filter(|(name, _)| !(is_environment && is_read_by_queries(name)));
            fields.flat_map(|(name, value)| secrets(if is_environment { "key" } else { name }, value)).collect()
        }
        Value::Array(items) => items.iter_mut().flat_map(|item| secrets("", item)).collect(),
        _ => Vec::new(),
    }
}

/// Whether the SQL of deployments or restores reads this variable. None of these is a secret.
fn is_read_by_queries(variable: &str) -> bool {
    variable == "SIRENIA_PROCESS" || variable.ends_with("_IMAGE_ID")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    fn keyring(digit: &str) -> Keyring {
        Keyring { current: Some(digit.repeat(64).parse().unwrap()), others: Vec::new() }
    }

    #[test]
    fn environments_and_private_keys_are_encrypted_wherever_they_are() {
        let plain = json!({
            "release": {"env": {"A": "secret", "SLUGRUNNER_IMAGE_ID": "public"}, "meta": {"note": "public"}},
            "processes": {"env": {"args": ["public"], "service": "public", "env": {"B": "secret"}}},
            "routes": [{"certificate": {"cert": "public", "key": "secret"}}],
        });
        let mut stored = plain.clone();
        keyring("1").encrypt_json("data", &mut stored);
        let text = stored.to_string();
        assert_eq!((text.matches("secret").count(), text.matches("public").count()), (0, 5), "{text}");
        assert!(matches!(keyring("2").decrypt_json("data", &mut stored.clone()), Err(KeyringError::UnknownKey(_))));
        keyring("1").decrypt_json("data", &mut stored).unwrap();
        assert_eq!(stored, plain);
    }

    #[test]
    fn a_value_of_the_first_release_with_encryption_stays_readable() {
        assert_eq!(keyring("1").decrypt("flynn:encrypted:02d449a3:lpDKLMjZsZQxm9rqEvuF5T857MMI").unwrap(), "hello");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_text_comes_back_and_a_cut_one_is_an_error(text in "(flynn:encrypted:)?.{1,40}", cut in 1_usize..16) {
            let keyring = keyring("1");
            let (once, twice) = (keyring.encrypt(&text), keyring.encrypt(&keyring.encrypt(&text)));
            prop_assert_eq!(keyring.decrypt(&once), Ok(text));
            prop_assert_eq!(keyring.decrypt(&once[..once.len() - cut]), Err(KeyringError::Damaged));
            prop_assert_eq!(keyring.decrypt(&twice), Ok(once.clone()));
            prop_assert_eq!(Keyring::default().decrypt(&Keyring::default().encrypt(&once)), Ok(once));
        }
    }
}
